package shop

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"strconv"
	"sync"
)

// Sizes of the tables.
const (
	users      = 200
	categories = 50
	products   = 1000
)

// user has the acknowledged writes of one user.
type user struct {
	id     int
	stock  *stockLimits  // shared by all users if there are no sessions
	recent *recentWrites // likewise

	mu        sync.Mutex      // held during a page; guards the following fields
	cart      map[int64]int64 // quantity by product
	address   string
	lastOrder int64
	lastEvent int64
}

// stockLimits has the highest stock that a read may show, for each product that was sold.
// The stock never grows.
type stockLimits struct {
	mu     sync.Mutex
	limits map[int64]int64 // guarded by mu; replaced, never changed
}

func (s *stockLimits) now() map[int64]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.limits
}

// lower records the stock that a checkout has left.
func (s *stockLimits) lower(left map[int64]int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := maps.Clone(left)
	for id, limit := range s.limits {
		if stock, sold := next[id]; !sold || limit < stock {
			next[id] = limit
		}
	}
	s.limits = next
}

// visit is one request of a user.
type visit struct {
	*user
	client Client
	item   int64 // the product of the action

	table table
	port  int  // of the server that has answered a read; 0 for a write
	stale bool // whether the read was stale
}

// read executes a query whose last column is inet_server_port(). The query must return a row.
func (v *visit) read(ctx context.Context, text string, args, dest []any, row func()) error {
	n, err := query(ctx, v.client, text, args, append(dest, &v.port), row)
	if err == nil && n == 0 {
		return fmt.Errorf("%w: %s", sql.ErrNoRows, text)
	}
	return err
}

// readProducts executes a query for products, and checks their stock.
func (v *visit) readProducts(ctx context.Context, text string, arg any) error {
	var id, cents, stock int64
	var name string
	limits := v.stock.now()
	return v.read(ctx, text, []any{arg}, []any{&id, &name, &cents, &stock}, func() {
		if limit, sold := limits[id]; sold && stock > limit {
			v.stale = true
		}
	})
}

func (v *visit) product(ctx context.Context) error {
	return v.readProducts(ctx, `SELECT p.id, c.name || ': ' || p.name, p.cents, p.stock, inet_server_port()
		FROM products p JOIN categories c ON c.id = p.category_id WHERE p.id = $1`, v.item)
}

func (v *visit) category(ctx context.Context) error {
	return v.readProducts(ctx, `SELECT id, name, cents, stock, inet_server_port()
		FROM products WHERE category_id = $1 ORDER BY cents LIMIT 20`, 1+v.item%categories)
}

func (v *visit) search(ctx context.Context) error {
	return v.readProducts(ctx, `SELECT id, name, cents, stock, inet_server_port()
		FROM products WHERE lower(name) LIKE $1 ORDER BY name LIMIT 10`, fmt.Sprintf("product %d%%", v.item))
}

func (v *visit) menu(ctx context.Context) error {
	var id int64
	var name string
	return v.read(ctx, `SELECT id, name, inet_server_port() FROM categories ORDER BY name`, nil, []any{&id, &name}, func() {})
}

func (v *visit) showCart(ctx context.Context) error {
	v.table = cartsTable
	var items, cents, wantItems, wantCents int64
	for product, quantity := range v.cart {
		wantItems += quantity
		wantCents += quantity * price(product)
	}
	return v.read(ctx, `SELECT coalesce(sum(c.quantity), 0)::bigint, coalesce(sum(c.quantity * p.cents), 0)::bigint, inet_server_port()
		FROM carts c JOIN products p ON p.id = c.product_id WHERE c.user_id = $1`,
		[]any{v.id}, []any{&items, &cents}, func() { v.stale = items != wantItems || cents != wantCents })
}

// price returns the cents of a product, as schema.sql sets them.
func price(product int64) int64 { return 100 + product*37%9900 }

func (v *visit) account(ctx context.Context) error {
	v.table = usersTable
	var email, address string
	return v.read(ctx, `SELECT email, address, inet_server_port() FROM users WHERE id = $1`,
		[]any{v.id}, []any{&email, &address}, func() { v.stale = address != v.address })
}

func (v *visit) orders(ctx context.Context) error {
	var last, items int64
	return v.read(ctx, `SELECT coalesce(max(o.id), 0), count(*), inet_server_port()
		FROM orders o JOIN order_items i ON i.order_id = o.id WHERE o.user_id = $1`,
		[]any{v.id}, []any{&last, &items}, func() { v.stale = last != v.lastOrder })
}

func (v *visit) history(ctx context.Context) error {
	v.table = eventsTable
	var last, seen int64
	return v.read(ctx, `SELECT coalesce(max(id), 0), count(DISTINCT product_id), inet_server_port()
		FROM (SELECT id, product_id FROM events WHERE user_id = $1 ORDER BY id DESC LIMIT 10) latest`,
		[]any{v.id}, []any{&last, &seen}, func() { v.stale = last != v.lastEvent })
}

func (v *visit) track(ctx context.Context) (err error) {
	v.table = eventsTable
	v.lastEvent, err = returning(ctx, v.client,
		`INSERT INTO events (user_id, product_id, kind) VALUES ($1, $2, $3) RETURNING id`, v.id, v.item, "view")
	return err
}

func (v *visit) addToCart(ctx context.Context) error {
	v.table = cartsTable
	v.cart[v.item]++
	_, err := v.client.ExecContext(ctx, `INSERT INTO carts (user_id, product_id, quantity) VALUES ($1, $2, 1)
		ON CONFLICT (user_id, product_id) DO UPDATE SET quantity = carts.quantity + 1`, v.id, v.item)
	return err
}

func (v *visit) move(ctx context.Context) error {
	v.table = usersTable
	v.address = strconv.FormatInt(v.item, 10) + " Main Street"
	_, err := v.client.ExecContext(ctx, `UPDATE users SET address = $1, updated_at = now() WHERE id = $2`, v.address, v.id)
	return err
}

func (v *visit) checkOut(ctx context.Context) error {
	left := map[int64]int64{}
	if err := v.client.InTx(ctx, func(tx Statements) error { return v.order(ctx, tx, left) }); err != nil {
		return err
	}
	clear(v.cart)
	v.stock.lower(left)
	return nil
}

// order buys the cart, or one product if the cart is empty. It puts the remaining stock into left.
func (v *visit) order(ctx context.Context, tx Statements, left map[int64]int64) error {
	type line struct{ product, quantity, cents int64 }
	var lines []line
	var l line
	var cents int64
	// All checkouts update the products in the same order, so they cannot deadlock.
	n, err := query(ctx, tx, `SELECT p.id, c.quantity, p.cents FROM carts c JOIN products p ON p.id = c.product_id
		WHERE c.user_id = $1 ORDER BY p.id`, []any{v.id}, []any{&l.product, &l.quantity, &l.cents}, func() {
		lines, cents = append(lines, l), cents+l.quantity*l.cents
	})
	if err != nil {
		return err
	}
	if n == 0 {
		lines, cents = []line{{product: v.item, quantity: 1}}, price(v.item)
	}
	v.lastOrder, err = returning(ctx, tx, `INSERT INTO orders (user_id, cents) VALUES ($1, $2) RETURNING id`, v.id, cents)
	if err != nil {
		return err
	}
	for _, l := range lines {
		_, err := tx.ExecContext(ctx, `INSERT INTO order_items (order_id, product_id, quantity) VALUES ($1, $2, $3)`, v.lastOrder, l.product, l.quantity)
		if err != nil {
			return err
		}
		left[l.product], err = returning(ctx, tx, `UPDATE products SET stock = stock - $1 WHERE id = $2 RETURNING stock`, l.quantity, l.product)
		if err != nil {
			return err
		}
	}
	_, err = tx.ExecContext(ctx, `DELETE FROM carts WHERE user_id = $1`, v.id)
	return err
}
