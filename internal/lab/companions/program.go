package companions

import "os"

// Program returns $HELIOS_TEST_PROGRAM, the path of the helios program that tests run. It is "" if
// they run the code of this checkout. With the program of a release, a test shows how that release
// behaves.
func Program() string { return os.Getenv("HELIOS_TEST_PROGRAM") }
