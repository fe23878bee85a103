package shop

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// pageSize is the number of consecutive actions of one user. A write ends the page earlier.
const pageSize = 10

// Mix describes the shop for a help text.
const Mix = `The shop has 200 users, 1000 products, and seven tables with foreign keys: users,
categories, products, carts, orders, order_items and events. A user loads a page with ten
requests in a row, or fewer if one writes. Of 1000 requests:

  400  read a product with its category
  250  read the products of a category
   80  search products by name
   60  read the categories
   83  read the user's cart (40), account (20), orders (15) or last events (8)
   73  insert an event, with RETURNING id
   22  add a product to the cart
    3  check out: a transaction reads the cart, inserts the order and its items,
       updates the stock of the products, and empties the cart
    2  change the user's address
   27  read the cart, the orders or the account directly after such a write`

// A step is one request of a user.
type step func(*visit, context.Context) error

// An action is a request, or a write and the read that shows its result.
type action struct {
	weight int
	writes bool
	steps  []step
	item   int64 // a product, chosen by schedule
	index  int   // in actions, set by schedule
}

// actions is the mix. Keep it equal to Mix.
var actions = []action{
	{weight: 400, steps: []step{(*visit).product}},
	{weight: 250, steps: []step{(*visit).category}},
	{weight: 80, steps: []step{(*visit).search}},
	{weight: 60, steps: []step{(*visit).menu}},
	{weight: 40, steps: []step{(*visit).showCart}},
	{weight: 20, steps: []step{(*visit).account}},
	{weight: 15, steps: []step{(*visit).orders}},
	{weight: 8, steps: []step{(*visit).history}},
	{weight: 73, writes: true, steps: []step{(*visit).track}},
	{weight: 22, writes: true, steps: []step{(*visit).addToCart, (*visit).showCart}},
	{weight: 3, writes: true, steps: []step{(*visit).checkOut, (*visit).orders}},
	{weight: 2, writes: true, steps: []step{(*visit).move, (*visit).account}},
}

// roundSize is the number of requests of all actions, by their weights.
const roundSize = 1000

// jitter is how much earlier or later than its turn a page can arrive. Without it the pages of
// different users would never overlap, and a pause would follow each write.
const jitter = 50 * time.Millisecond

// page is what one user does in a row.
type page struct {
	due     time.Duration // since the beginning of the measurement
	user    int           // index
	actions []action
}

// schedule returns the pages of one round, in the order of their times. Each round has the exact
// mix, so that a short run has it too. With the rate 0, all pages are due at once.
func schedule(random *rand.Rand, rate, round int) (pages []page) {
	var deck []action
	for i, a := range actions {
		a.index = i
		for range a.weight {
			a.item = 1 + random.Int64N(products)
			deck = append(deck, a)
		}
	}
	random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
	for sent := round * roundSize; len(deck) > 0; {
		n := min(pageSize, len(deck))
		if i := slices.IndexFunc(deck[:n], func(a action) bool { return a.writes }); i >= 0 {
			n = i + 1
		}
		p := page{user: random.IntN(users), actions: deck[:n]}
		if rate > 0 {
			p.due = time.Duration(sent)*time.Second/time.Duration(rate) - jitter + time.Duration(random.Int64N(int64(2*jitter)))
		}
		for _, a := range p.actions {
			sent += len(a.steps)
		}
		pages, deck = append(pages, p), deck[n:]
	}
	slices.SortStableFunc(pages, func(a, b page) int { return cmp.Compare(a.due, b.due) })
	return pages
}
