package offload

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
)

// plumbing matches the functions between an application and the server.
var plumbing = regexp.MustCompile(`^(runtime|sync|database/sql|github\.com/jackc/pgx/v5(/\w+)?|` +
	`github\.com/heliosdb/helios(/(heliospgx|heliospq|pool|internal/driver/\w+))?)\.`)

var mainModule = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Path
	}
	return ""
})

// caller returns the innermost function of the program's own module on this goroutine's stack, so that an ORM does not count.
// Without one, it returns the function that has called the driver, or "".
func caller() string {
	var stack [96]uintptr
	frames, library := runtime.CallersFrames(stack[:runtime.Callers(2, stack[:])]), ""
	for more := true; more; {
		var f runtime.Frame
		if f, more = frames.Next(); f.Function == "" || plumbing.MatchString(f.Function) {
			continue
		}
		place := fmt.Sprintf("%s (%s:%d)", path.Base(f.Function), path.Base(f.File), f.Line)
		if isOwn(f.Function) {
			return place
		}
		library = cmp.Or(library, place)
	}
	return library
}

func isOwn(function string) bool {
	rest, ok := strings.CutPrefix(function, mainModule())
	return strings.HasPrefix(function, "main.") || (ok && (strings.HasPrefix(rest, "/") || strings.HasPrefix(rest, ".")))
}
