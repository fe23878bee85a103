package heliosotel

import (
	"slices"
	"strings"

	"github.com/heliosdb/helios"
)

// This file follows the notes on batches in https://opentelemetry.io/docs/specs/semconv/database/postgresql.

// merge returns the result of one for a single statement. For a batch, it returns the result of all for
// those of its statements. A batch of one statement counts as this statement.
func merge(e *helios.Execution, one func(sql string, args int) string, all func([]string) string) string {
	switch {
	case e.Batch == nil:
		return one(e.SQL, e.Args)
	case e.Batch.Len() == 1:
		return one(e.Batch.Statement(0))
	}
	results := make([]string, e.Batch.Len())
	lastSQL, lastArgs := "", -1
	for i := range results {
		if sql, args := e.Batch.Statement(i); sql == lastSQL && args == lastArgs {
			results[i] = results[i-1]
		} else {
			results[i], lastSQL, lastArgs = one(sql, args), sql, args
		}
	}
	return all(results)
}

// shared returns the text that all texts are equal to; "" if there is none.
func shared(texts []string) string {
	if len(texts) == 0 || slices.ContainsFunc(texts, func(text string) bool { return text != texts[0] }) {
		return ""
	}
	return texts[0]
}

func mergeSummaries(summaries []string) string {
	return strings.TrimSpace("BATCH " + shared(summaries))
}

// longBatchText is the length in bytes after which the text of a batch gets no further statement.
const longBatchText = 16 << 10

func mergeTexts(texts []string) string {
	if text := shared(texts); text != "" {
		return text
	}
	length := 0
	for i, text := range texts {
		if length > longBatchText {
			return strings.Join(texts[:i], "; ") + "; …"
		}
		length += len(text) + len("; ")
	}
	return strings.Join(texts, "; ")
}
