// Package offload counts the reads that replicas answer, and those on the primary by their [Reason].
// It lists the statements that cost the primary most, and tells the operator what to change if the replicas get few
// reads. Package engine calls it for each read.
package offload
