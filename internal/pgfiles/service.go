package pgfiles

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgservicefile"
	"github.com/jackc/pgx/v5/pgconn"
)

// parseService returns the parameters of a service as libpq reads them (parseServiceFile in fe-connect.c). Only the first
// section with the name counts, and in it the first value of a key. The result is nil if there is no such section.
// Unlike libpq, it accepts spaces around the equals sign.
func parseService(text, name string) (service map[string]string, err error) {
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		switch key, value, isPair := strings.Cut(line, "="); {
		case line == "" || line[0] == '#':
		case line[0] == '[' && service != nil:
			return service, nil
		case strings.HasPrefix(line, "["+name+"]"):
			service = map[string]string{}
		case service == nil:
		case !isPair:
			return nil, fmt.Errorf("line %d is not in the form key=value", i+1)
		default:
			if _, known := service[strings.TrimSpace(key)]; !known {
				service[strings.TrimSpace(key)] = strings.TrimSpace(value)
			}
		}
	}
	return service, nil
}

// readService reads the parameters of the service, which may name further files. As libpq does, it tries the file of
// the user, and then that of the system. pgx gets a copy if it would read other parameters.
func (f *files) readService() error {
	name := f.setting("service")
	if name == "" {
		return nil
	}
	paths := []string{f.setting("servicefile")}
	if dir := os.Getenv("PGSYSCONFDIR"); dir != "" {
		paths = append(paths, filepath.Join(dir, "pg_service.conf"))
	}
	for i, path := range paths {
		text, err := f.readAt("servicefile", path)
		if err != nil {
			return err
		}
		f.service, err = parseService(string(text), name)
		if err != nil {
			return fmt.Errorf("failed to read service file %s: %w", path, err)
		}
		if f.service != nil {
			return f.giveService(name, text, i == 0)
		}
	}
	if isFile(paths[0]) {
		return fmt.Errorf("unable to find service %s in the service file %s", name, paths[0])
	}
	return nil // pgx reports a missing file
}

// giveService makes sure that pgx reads f.service. text is the file that has it, and known says whether pgx opens that one.
func (f *files) giveService(name string, text []byte, known bool) error {
	want := maps.Clone(f.service)
	if addresses := want["hostaddr"]; addresses != "" && want["host"] == "" {
		want["host"] = addresses
	}
	delete(want, "hostaddr")
	if all, err := pgservicefile.ParseServicefile(bytes.NewReader(text)); err == nil && known {
		if service, err := all.GetService(name); err == nil && maps.Equal(service.Settings, want) {
			return nil
		}
	}
	copied := []byte("[" + name + "]\n")
	for _, key := range slices.Sorted(maps.Keys(want)) {
		copied = append(copied, key+"="+want[key]+"\n"...)
	}
	return f.replace("servicefile", copied)
}

// useHostAddresses makes c connect to the hostaddr of each host of the service.
func (f *files) useHostAddresses(c *pgconn.Config) {
	if f.service["hostaddr"] == "" {
		return
	}
	hosts, addresses, lookup := strings.Split(f.service["host"], ","), strings.Split(f.service["hostaddr"], ","), c.LookupFunc
	c.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		if i := slices.Index(hosts, host); i >= 0 && i < len(addresses) && addresses[i] != "" {
			return []string{addresses[i]}, nil
		}
		return lookup(ctx, host)
	}
}
