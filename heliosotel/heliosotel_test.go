package heliosotel_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliosotel"
	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/testkit/must"
)

// A lab is an instrumented *sql.DB on a cluster in memory, with what it has reported.
type lab struct {
	db     *sql.DB
	spans  *tracetest.SpanRecorder
	tracer trace.Tracer
	reader *metric.ManualReader
}

// newLab opens a cluster with two nodes, n1 and n2. n1 is the primary.
func newLab(t *testing.T, params string, options ...any) *lab {
	t.Helper()
	cluster := pgcanned.NewCluster(2)
	l := &lab{spans: tracetest.NewSpanRecorder(), reader: metric.NewManualReader()}
	tracers := sdk.NewTracerProvider(sdk.WithSpanProcessor(l.spans))
	l.tracer = tracers.Tracer("test")
	telemetry := []heliosotel.Option{
		heliosotel.WithTracerProvider(tracers),
		heliosotel.WithMeterProvider(metric.NewMeterProvider(metric.WithReader(l.reader))),
	}
	driver := []helios.ClusterOption{helios.WithDialFunc(cluster.Dial), helios.WithLookupFunc(cluster.Lookup)}
	for _, option := range options {
		switch o := option.(type) {
		case heliosotel.Option:
			telemetry = append(telemetry, o)
		case helios.ClusterOption:
			driver = append(driver, o)
		}
	}
	var err error
	l.db, err = helios.Open("helios://app@n1,n2/shop?sslmode=disable&"+params, append(driver, heliosotel.Instrument(telemetry...))...)
	must.OK(t, err)
	t.Cleanup(func() { l.db.Close() })
	return l
}

// only returns the only span, and its attributes as text.
func (l *lab) only(t *testing.T) (sdk.ReadOnlySpan, map[string]string) {
	t.Helper()
	ended := l.spans.Ended()
	if len(ended) != 1 {
		t.Fatalf("there are %d spans, want one", len(ended))
	}
	return ended[0], texts(attribute.NewSet(ended[0].Attributes()...))
}

func texts(set attribute.Set) map[string]string {
	all := map[string]string{}
	for _, a := range set.ToSlice() {
		all[string(a.Key)] = fmt.Sprint(a.Value.AsInterface())
	}
	return all
}

// metric returns the data of the metric with this name; nil if there is none.
func (l *lab) metric(t *testing.T, name string) metricdata.Aggregation {
	t.Helper()
	var all metricdata.ResourceMetrics
	must.OK(t, l.reader.Collect(t.Context(), &all))
	for _, scope := range all.ScopeMetrics {
		for _, m := range scope.Metrics {
			if m.Name == name {
				return m.Data
			}
		}
	}
	return nil
}

func (l *lab) read(t *testing.T, ctx context.Context) {
	t.Helper()
	var name string
	must.OK(t, l.db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = $1", 1).Scan(&name))
}

func TestASpanFollowsTheConventions(t *testing.T) {
	l := newLab(t, "consistency=strong")
	ctx, request := l.tracer.Start(t.Context(), "request")
	before := time.Now()
	l.read(t, ctx)
	span, got := l.only(t)
	waited, reason := got["helios.waited_seconds"], got["helios.reason"]
	delete(got, "helios.waited_seconds")
	delete(got, "helios.reason")
	want := map[string]string{
		"db.system.name": "postgresql", "db.namespace": "shop",
		"db.query.summary": "SELECT users", "db.query.text": "SELECT name FROM users WHERE id = $1",
		"server.address": "n1", "server.port": "5432", "helios.node": "n1:5432", "helios.attempts": "1",
		"helios.role": "primary", "helios.primary_reason": "requested",
		"helios.cause": "its consistency level is strong", "helios.remedy": "use consistency=global: a read may then miss a commit that is not acknowledged yet",
	}
	if !maps.Equal(got, want) || waited == "" || reason == "" {
		t.Errorf("attributes = %v with waited %q and reason %q, want %v and both", got, waited, reason, want)
	}
	if span.Name() != "SELECT users" || span.SpanKind() != trace.SpanKindClient || span.Status().Code != codes.Unset {
		t.Errorf("span = %q, %v, %v, want a client's SELECT users without error", span.Name(), span.SpanKind(), span.Status())
	}
	if span.Parent().SpanID() != request.SpanContext().SpanID() {
		t.Errorf("parent = %v, want the span in the context of the statement", span.Parent().SpanID())
	}
	if span.StartTime().Before(before) || span.EndTime().After(time.Now()) || !span.EndTime().After(span.StartTime()) {
		t.Errorf("the span lasts from %v to %v, want the time of the statement", span.StartTime(), span.EndTime())
	}
}

func TestTheTextContainsNoData(t *testing.T) {
	const secret = "UPDATE users SET name = 'secret' WHERE id = 7"
	for name, tt := range map[string]struct {
		sql     string
		args    []any
		options []any
		want    string
	}{
		"constants are replaced":          {secret, nil, nil, "UPDATE users SET name = $1 WHERE id = $2"},
		"a text with arguments stays":     {"UPDATE users SET name = $1 WHERE id = 7", []any{"secret"}, nil, "UPDATE users SET name = $1 WHERE id = 7"},
		"invalid UTF-8 is replaced":       {"SELECT 'a\xff' WHERE $1", []any{true}, nil, "SELECT 'a\uFFFD' WHERE $1"},
		"the text can be left out":        {secret, nil, []any{heliosotel.WithoutQueryText()}, ""},
		"the end of a string is missing":  {"UPDATE users SET name = 'secret", nil, nil, "UPDATE users SET name = …"},
		"an error of PostgreSQL is quiet": {"SELECT nothing('secret')", nil, nil, "SELECT nothing($1)"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "", tt.options...)
			l.db.ExecContext(t.Context(), tt.sql, tt.args...) // some of these fail
			span, got := l.only(t)
			if got["db.query.text"] != tt.want {
				t.Errorf("db.query.text = %q, want %q", got["db.query.text"], tt.want)
			}
			if span.Status().Description != "" {
				t.Errorf("the status is %q, which may contain data", span.Status().Description)
			}
		})
	}
}

func TestErrorsHaveAType(t *testing.T) {
	away := helios.WithDialFunc(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route to host") })
	for name, tt := range map[string]struct {
		sql        string
		args       []any
		options    []any
		kind, code string
		explained  bool
	}{
		"of PostgreSQL":        {"SELECT nothing", nil, nil, "42601", "42601", false},
		"of the driver":        {"UPDATE users SET id = 1", nil, []any{away}, "no_primary", "", true},
		"of another type":      {"UPDATE users SET name = $1", []any{make(chan int)}, nil, "*helios.argumentError", "", false},
		"no error, no type":    {"SELECT name FROM users", nil, nil, "", "", false},
		"nothing but comments": {"-- ping", nil, nil, "", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "failover_wait=10ms", tt.options...)
			_, err := l.db.ExecContext(t.Context(), tt.sql, tt.args...)
			span, got := l.only(t)
			if got["error.type"] != tt.kind || got["db.response.status_code"] != tt.code {
				t.Errorf("after %v the span has %v, want the type %q and the code %q", err, got, tt.kind, tt.code)
			}
			if sent := tt.code != "" || tt.kind == ""; (got["server.address"] != "") != sent {
				t.Errorf("after %v the node is %q, want one: %v", err, got["server.address"], sent)
			}
			if (span.Status().Code == codes.Error) != (tt.kind != "") || (span.Status().Description != "") != tt.explained {
				t.Errorf("after %v the status is %+v", err, span.Status())
			}
		})
	}
}

func TestTheEndOfATransactionIsAnOperation(t *testing.T) {
	l := newLab(t, "")
	tx, err := l.db.BeginTx(t.Context(), nil)
	must.OK(t, err)
	if _, err := tx.ExecContext(t.Context(), "UPDATE users SET name = $1 WHERE id = $2", "Ada", 1); err != nil {
		t.Fatal(err)
	}
	must.OK(t, tx.Commit())
	var got []string
	for _, span := range l.spans.Ended() {
		got = append(got, span.Name()+"/"+texts(attribute.NewSet(span.Attributes()...))["db.operation.name"])
	}
	if want := []string{"UPDATE users/", "COMMIT/COMMIT"}; !slices.Equal(got, want) {
		t.Errorf("spans = %q, want %q", got, want)
	}
}

func TestDurationsHaveTheBucketsOfTheConventions(t *testing.T) {
	l := newLab(t, "consistency=strong")
	l.read(t, t.Context())
	l.read(t, t.Context())
	histogram, ok := l.metric(t, "db.client.operation.duration").(metricdata.Histogram[float64])
	if !ok || len(histogram.DataPoints) != 1 {
		t.Fatalf("db.client.operation.duration = %+v, want one series", histogram)
	}
	point := histogram.DataPoints[0]
	if want := []float64{0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10}; point.Count != 2 || !slices.Equal(point.Bounds, want) {
		t.Errorf("it has %d values in %v, want 2 in %v", point.Count, point.Bounds, want)
	}
	want := map[string]string{
		"db.system.name": "postgresql", "db.namespace": "shop", "db.query.summary": "SELECT users", "server.address": "n1", "server.port": "5432",
	}
	if got := texts(point.Attributes); !maps.Equal(got, want) {
		t.Errorf("its attributes are %v, want %v", got, want)
	}
}

func TestPoolsAreReportedUntilTheClusterIsClosed(t *testing.T) {
	l := newLab(t, "consistency=strong&pool_max_conns=7")
	l.read(t, t.Context())
	limits, ok := l.metric(t, "db.client.connection.limit").(metricdata.Sum[int64])
	if !ok || len(limits.DataPoints) != 2 || limits.DataPoints[0].Value != 7 {
		t.Errorf("db.client.connection.limit = %+v, want 7 for each of two nodes", limits)
	}
	open := map[string]int64{}
	for _, point := range l.metric(t, "db.client.connection.count").(metricdata.Sum[int64]).DataPoints {
		got := texts(point.Attributes)
		open[got["db.client.connection.pool.name"]+got["server.port"]+got["db.namespace"]] += point.Value
	}
	if open["n1:54325432shop"] == 0 {
		t.Errorf("connections = %v, want one to n1:5432", open)
	}
	l.db.Close()
	if left := l.metric(t, "db.client.connection.count"); left != nil {
		t.Errorf("after Close there is still %+v", left)
	}
}

// BenchmarkRead measures a read with telemetry and without it. The cluster in memory takes almost no
// time.
func BenchmarkRead(b *testing.B) {
	instrument := heliosotel.Instrument(
		heliosotel.WithTracerProvider(sdk.NewTracerProvider()),
		heliosotel.WithMeterProvider(metric.NewMeterProvider(metric.WithReader(metric.NewManualReader()))))
	for name, option := range map[string]helios.ClusterOption{
		"telemetry=on": instrument, "telemetry=off": helios.WithOnOpen(func(*helios.Cluster) func() { return nil }),
	} {
		b.Run(name, func(b *testing.B) {
			cluster := pgcanned.NewCluster(1)
			db, err := helios.Open("helios://app@n1/shop?sslmode=disable", option, helios.WithDialFunc(cluster.Dial), helios.WithLookupFunc(cluster.Lookup))
			must.OK(b, err)
			defer db.Close()
			b.ReportAllocs()
			for b.Loop() {
				var name string
				if err := db.QueryRowContext(b.Context(), "SELECT name FROM users WHERE id = $1", 1).Scan(&name); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
