package heliosotel

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/semconv/v1.45.0/dbconv"
	"go.opentelemetry.io/otel/trace"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/router"
)

// Attributes of spans that the OpenTelemetry conventions do not define.
const (
	nodeKey          = attribute.Key("helios.node")
	reasonKey        = attribute.Key("helios.reason")
	roleKey          = attribute.Key("helios.role")
	primaryReasonKey = attribute.Key("helios.primary_reason")
	causeKey         = attribute.Key("helios.cause")
	remedyKey        = attribute.Key("helios.remedy")
	attemptsKey      = attribute.Key("helios.attempts")
	waitedKey        = attribute.Key("helios.waited_seconds")
)

// A reporter reports statements.
type reporter struct {
	tracer   trace.Tracer
	duration metric.Float64Histogram
	withText bool
}

// newDuration returns the histogram for the durations of statements, with the buckets of the
// conventions.
func newDuration(meter metric.Meter) metric.Float64Histogram {
	h, err := dbconv.NewClientOperationDuration(meter,
		metric.WithExplicitBucketBoundaries(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10))
	if err != nil {
		otel.Handle(err)
	}
	return h.Inst()
}

// report reports a statement that has ended. A sampler sees all attributes of the span.
func (r *reporter) report(ctx context.Context, e helios.Execution) {
	summary := merge(&e, summarize, mergeSummaries)
	common := describe(&e, summary)
	attributes := append(slices.Clip(common), route(&e)...)
	if e.Batch != nil && e.Batch.Len() != 1 {
		attributes = append(attributes, semconv.DBOperationBatchSize(e.Batch.Len()))
	}
	if r.withText {
		attributes = append(attributes, semconv.DBQueryText(merge(&e, text, mergeTexts)))
	}
	name := summary
	if name == "" {
		name = namespace(&e)
	}
	ctx, span := r.tracer.Start(ctx, name, trace.WithTimestamp(e.Begun), trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(attributes...))
	if e.Err != nil {
		span.SetStatus(codes.Error, explain(e.Err))
	}
	span.End(trace.WithTimestamp(e.Begun.Add(e.Took)))
	r.duration.Record(ctx, e.Took.Seconds(), metric.WithAttributes(common...))
}

// describe returns the attributes that spans and metrics have in common.
func describe(e *helios.Execution, summary string) []attribute.KeyValue {
	attributes := make([]attribute.KeyValue, 0, 8)
	attributes = append(attributes, semconv.DBSystemNamePostgreSQL, semconv.DBNamespace(namespace(e)))
	if summary != "" {
		attributes = append(attributes, semconv.DBQuerySummary(summary))
	}
	if e.SQL == "COMMIT" || e.SQL == "ROLLBACK" { // from the methods of sql.Tx, which have no SQL text
		attributes = append(attributes, semconv.DBOperationName(e.SQL))
	}
	if e.Node != "" {
		attributes = append(attributes, semconv.ServerAddress(e.Host), semconv.ServerPort(int(e.Port)))
	}
	return append(attributes, classify(e.Err)...)
}

// route returns the attributes that tell how the driver has found the node.
func route(e *helios.Execution) []attribute.KeyValue {
	attributes := []attribute.KeyValue{attemptsKey.Int(e.Attempts), waitedKey.Float64(e.Waited.Seconds())}
	if e.Node != "" {
		attributes = append(attributes, nodeKey.String(e.Node), reasonKey.String(e.Reason), roleKey.String(e.Role))
	}
	if e.PrimaryReason != "" {
		attributes = append(attributes, primaryReasonKey.String(e.PrimaryReason), causeKey.String(valid(e.Cause)), remedyKey.String(valid(e.Remedy)))
	}
	return attributes
}

// text returns the text of the statement for a span. The conventions require that constants are
// replaced. A statement with parameters stays unchanged, because its data is in the arguments. The
// arguments are not reported.
func text(sql string, args int) string {
	if args > 0 {
		return valid(sql)
	}
	return router.Normalize(valid(sql))
}

func summarize(sql string, _ int) string { return router.Summarize(valid(sql)) }

// valid returns s as valid UTF-8. OTLP exporters refuse all spans of a request if one string is invalid.
func valid(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

// namespace returns database|schema, or the database if the connection string names no schema.
func namespace(e *helios.Execution) string {
	if e.Schema == "" {
		return e.Database
	}
	return e.Database + "|" + valid(e.Schema)
}
