// Package tier lets a test declare when it runs. Each tier includes those before it:
//
//	func TestWritesResume(t *testing.T) {
//		tier.Quick(t) // make test; or tier.CI(t) for make ci, or tier.Nightly(t) for make nightly
//
// In a package whose tests start servers, this call is the first statement of every test:
// internal/testkit/clustertests reads it from the source. Elsewhere, a test without it is quick. A
// subtest may declare a later tier than its test.
//
// $HELIOS_TEST_TIER names the tier of a run. Without it, as with a plain go test, all tests run.
// CONTRIBUTING.md says which tier a test belongs in.
package tier
