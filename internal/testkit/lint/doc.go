// Package lint checks rules of this repository that no general linter knows: how goroutines are
// started, which package may import which or delete files, and that tables in the documentation agree with the code.
//
// A rule is a function from parsed sources to findings, so it can be tested with small fixtures in
// testdata. A finding says what to do instead and why. The package's tests run every rule on the
// whole repository:
//
//	go test ./internal/testkit/lint/...          # check all rules
//	go test ./internal/testkit/lint -rewrite     # write the findings in the fixtures, for review as a diff
//	make docs                            # write the tables in the documentation
//
// # Invariants
//
//   - Rules read sources only and run no code of the repository. The only exception is the table of
//     DSN keys, which comes from the driver.
//   - Only tests import this package.
package lint
