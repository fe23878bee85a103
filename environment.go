package helios

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/heliosdb/helios/internal/dsn"
)

// Environment variables for programs whose connection string or logger cannot be changed.
const (
	defaultsVariable = "HELIOS_DRIVER_DEFAULTS"
	logVariable      = "HELIOS_DRIVER_LOG"
)

// unquoted returns the value of a variable without the white space and the quotes that env files leave around it.
func unquoted(value string) string { return strings.Trim(value, " \t\r\n\"'") }

// statementKeys are the keys of pgx that may have a default. They change how statements are sent, and not where to.
var statementKeys = []string{"default_query_exec_mode", "statement_cache_capacity", "description_cache_capacity"}

// defaultsOfEnvironment returns the defaults for [Keys] and statementKeys. They are separated by white space or &.
func defaultsOfEnvironment() (dsn.Pairs, error) {
	pairs, own := dsn.Pairs{}, DefaultConfig().keys()
	for i, field := range strings.FieldsFunc(unquoted(os.Getenv(defaultsVariable)), func(r rune) bool { return r == '&' || unicode.IsSpace(r) }) {
		key, value, found := strings.Cut(field, "=")
		f := own.Lookup(key)
		if !found || (f == nil && !slices.Contains(statementKeys, key)) { // the text is not quoted, because it may be a connection string with a password
			return nil, fmt.Errorf("%s: entry %d is not key=value with a key that helios defines; write for example consistency=global catch_up=20ms", defaultsVariable, i+1)
		}
		var err error
		if f != nil {
			err = setFlag(f, value)
		} else {
			err = checkParam(key, value)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", defaultsVariable, err)
		}
		pairs[key] = value
	}
	return pairs, nil
}

// loggerOfEnvironment returns the logger for a program that has given none.
func loggerOfEnvironment() (*slog.Logger, error) {
	text := strings.ToLower(unquoted(os.Getenv(logVariable)))
	switch text {
	case "", "off", "0", "false":
		return slog.New(slog.DiscardHandler), nil
	case "on", "1", "true":
		text = "info"
	case "warning":
		text = "warn"
	}
	var level slog.Level
	if level.UnmarshalText([]byte(text)) != nil {
		return nil, errors.New("helios: " + logVariable + " must be one of debug | info | warn | error | off")
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("driver", driverName), nil
}
