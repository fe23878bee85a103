package router

import (
	"container/heap"
	"math/rand/v2"
	"testing"
	"time"
)

func TestReplicasAreBusyAllTheTime(t *testing.T) {
	for name, tt := range map[string]struct {
		replicas, slow int
		want           map[Balance]float64 // lowest share of the capacity
	}{
		"2 equal":     {2, 0, map[Balance]float64{LeastConns: 0.98, RoundRobin: 0.98, Latency: 0.98, Random: 0.98}},
		"16 equal":    {16, 0, map[Balance]float64{LeastConns: 0.98, RoundRobin: 0.98, Latency: 0.98, Random: 0.92}},
		"1 of 8 slow": {8, 1, map[Balance]float64{LeastConns: 0.98, RoundRobin: 0.98, Latency: 0.95, Random: 0.90}},
	} {
		for bal, want := range tt.want {
			if got := throughput(bal, tt.replicas, tt.slow); got < want {
				t.Errorf("%s: %v uses %.3f of the capacity, want at least %.2f", name, bal, got, want)
			}
		}
	}
}

// throughput simulates replicas that execute 8 statements at a time. There are 8 clients for each
// replica, and each client sends one statement after the other. So if one replica has more than 8
// statements, another one is not fully used. A statement takes 20 ms, on slow replicas 100 ms. The
// result is the share of the capacity that was used in 10 s.
func throughput(bal Balance, replicas, slow int) float64 {
	const atOnce, warmUp, end = 8, 1000.0, 11_000.0 // times are in ms
	list := backends(replicas)
	service := make([]float64, replicas)
	free := make([][atOnce]float64, replicas) // when each replica has finished its last statements
	capacity := 0.0
	for i := range list {
		service[i] = 20
		if i < slow {
			service[i] = 100
		}
		capacity += atOnce / service[i] * (end - warmUp)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	var ends endings
	send := func(seed *uint64, now float64) {
		i := bal.Pick(list, &Need{MaxWeight: 1}, seed)
		list[i].Begin()
		first := 0
		for place, at := range free[i] {
			if at < free[i][first] {
				first = place
			}
		}
		at := max(free[i][first], now) + service[i] + rng.Float64()/10 // no two statements end at the same time
		free[i][first] = at
		heap.Push(&ends, ending{at: at, took: at - now, node: i, seed: seed})
	}
	for client := range replicas * atOnce {
		seed := uint64(client) << 32
		send(&seed, 0)
	}
	done := 0
	for {
		e := heap.Pop(&ends).(ending)
		list[e.node].End(time.Duration(e.took * float64(time.Millisecond)))
		switch {
		case e.at > end:
			return float64(done) / capacity
		case e.at > warmUp:
			done++
		}
		send(e.seed, e.at)
	}
}
