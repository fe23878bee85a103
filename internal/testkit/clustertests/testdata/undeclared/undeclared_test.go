// Package undeclared has a test without a tier.
package undeclared

import "testing"

func TestSomething(t *testing.T) { t.Log("no tier") }
