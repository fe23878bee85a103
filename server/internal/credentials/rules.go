package credentials

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
)

// AccessRules returns the content of pg_hba.conf for a new cluster. Nodes log in by certificate
// with the given role, which is "" if the cluster has no certificates.
func AccessRules(role string) []string {
	rules := []string{
		"local all all peer map=" + identMap,
		"local replication all peer map=" + identMap,
	}
	if role != "" {
		rules = append(rules, "hostssl replication "+role+" all cert", "hostssl postgres "+role+" all cert", "hostssl all all all scram-sha-256")
	}
	for _, address := range []string{"127.0.0.1/32", "::1/128"} {
		rules = append(rules, "host all all "+address+" scram-sha-256", "host replication all "+address+" scram-sha-256")
	}
	return rules
}

// identMap is the name of the map in pg_ident.conf.
const identMap = "helios"

// IdentRules returns the lines of pg_ident.conf for a new cluster: the companion's own user
// and root may log in as the superuser, and every other user as the role of the same name.
func IdentRules(superuser string) ([]string, error) {
	own, err := user.LookupId(strconv.Itoa(os.Getuid()))
	if err != nil {
		return nil, err
	}
	return []string{
		fmt.Sprintf("%s %q %q", identMap, own.Username, superuser),
		fmt.Sprintf("%s root %q", identMap, superuser),
		identMap + ` /^(.*)$ \1`,
	}, nil
}
