// Package page serves the web page of a companion at /ui/.
//
// The page is plain HTML, CSS and JavaScript modules in the directory files, which is embedded. It listens to
// /v1/watch, asks for /ui/state.json after each line, and gives orders through the API. The JSON below /ui/ is
// for this page only, and may change with each version.
//
// Package server is the only user.
//
// # Invariants
//
//   - The files need no credentials and contain nothing about the cluster. All other answers need what queries
//     of the API need.
//   - The page loads nothing from other origins, and makes no HTML of text. The Content-Security-Policy enforces both.
//   - The memory for the charts is limited to an hour for each member.
package page
