// Command picture draws the speed of helios beside that of pgxpool. It reads the reports of helios bench driver --json from
// the standard input, and writes an SVG file to the standard output. Each argument is the title of one report. See make picture.
package main
