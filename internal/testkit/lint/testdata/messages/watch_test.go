package watch

import "testing"

func TestReport(t *testing.T) { t.Error("not a message of the product") }
