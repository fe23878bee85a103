package heliospq

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/internal/pgfiles"
)

// settings are what a connection string says.
type settings struct {
	config           *helios.Config
	options          []helios.ClusterOption
	changeTLS        func(context.Context, *pgx.ConnConfig) error // nil unless options has it
	binaryParameters bool
	keepsStatements  bool // whether the program has asked for the cache of statements
	levelByDefault   bool // whether the connection string names no level
}

var (
	parameterName = regexp.MustCompile(`^[\pL\w.$-]+$`)

	// errBadURL quotes nothing, because any part of such a URL may belong to the password.
	errBadURL = errors.New("helios: dsn: the URL is not valid; percent-encode special characters in the user name and the password")
)

// parseDSN lets lib/pq read the connection string, the environment and the service file, and gives the result to helios.
func parseDSN(text string) (*settings, error) {
	keywords, err := asKeywords(strings.TrimSpace(text))
	if err != nil {
		return nil, err
	}
	cfg, err := pq.NewConfig(keywords)
	if err != nil && strings.HasPrefix(err.Error(), `missing "="`) { // lib/pq quotes the word, which may be part of a password
		err = errors.New("a word has no =; put a value with spaces in single quotes")
	}
	if err != nil {
		return nil, fmt.Errorf("helios: dsn: %w", err)
	}
	for key := range cfg.Runtime {
		if !parameterName.MatchString(key) { // such as a URL with another scheme, which may have a password
			return nil, errors.New("helios: dsn: a key is not the name of a parameter; a URL must begin with postgres://")
		}
	}
	if strings.HasPrefix(string(cfg.SSLMode), "pqgo-") {
		return nil, errors.New("helios: dsn: sslmode: lib/pq does not share what pq.RegisterTLSConfig has stored: set TLSConfig with helios.WithBeforeConnect")
	}
	s := &settings{binaryParameters: cfg.BinaryParameters}
	s.config, err = helios.ParseDSN(dsn.FormatKeywords(pairsOf(&cfg)))
	if err != nil {
		return nil, err
	}
	s.levelByDefault, s.keepsStatements = !isNamed(&cfg, "consistency"), s.config.Params["default_query_exec_mode"] == "cache_statement"
	if !isSet(&cfg, "pool_max_conns") {
		s.config.PoolMaxConns = engine.NoLimit
	}
	replicasOnly := s.config.TargetSessionAttrs == helios.TargetReadOnly || s.config.TargetSessionAttrs == helios.TargetStandby
	if !isSet(&cfg, "consistency") && !replicasOnly {
		s.config.Consistency = helios.Global
	}
	if cfg.SSLInline || cfg.SSLMinProtocolVersion != "" || cfg.SSLMaxProtocolVersion != "" {
		s.changeTLS, err = tlsChange(&cfg)
		if err != nil {
			return nil, fmt.Errorf("helios: dsn: %w", err)
		}
		s.options = append(s.options, helios.WithBeforeConnect(s.changeTLS))
	}
	if addresses := hostAddresses(&cfg); len(addresses) > 0 {
		s.options = append(s.options, helios.WithLookupFunc(func(ctx context.Context, host string) ([]string, error) {
			if address, ok := addresses[host]; ok {
				return []string{address}, nil
			}
			return net.DefaultResolver.LookupHost(ctx, host)
		}))
	}
	return s, nil
}

// isNamed reports whether the connection string has a key of helios.
func isNamed(cfg *pq.Config, key string) bool {
	_, plain := cfg.Runtime[key]
	_, prefixed := cfg.Runtime[dsn.Prefix+key]
	return plain || prefixed || strings.Contains(cfg.Options, dsn.Prefix+key+"=")
}

// isSet is like isNamed, but also looks at the environment.
func isSet(cfg *pq.Config, key string) bool {
	return isNamed(cfg, key) || strings.Contains(os.Getenv("HELIOS_DRIVER_DEFAULTS"), key+"=")
}

// asKeywords converts a URL to keywords, and returns other texts as they are. It does what convertURL does in lib/pq's
// connector.go, but also accepts several hosts with their ports, and the schemes of helios.
func asKeywords(text string) (string, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	if !slices.Contains([]string{"postgres", "postgresql", "helios", "helios-pq", "postgres-helios", "postgres-helios-pq"}, scheme) {
		return text, nil
	}
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	u, err := url.Parse("postgres://" + rest[:start] + "host" + rest[end:])
	list, escapeErr := url.PathUnescape(rest[start:end])
	hosts, ports, valid := splitHosts(list)
	if err != nil || escapeErr != nil || !valid || dsn.MisplacedAt("postgres://"+rest) {
		return "", errBadURL
	}
	password, _ := u.User.Password()
	values := map[string]string{
		"host": hosts, "port": ports, "user": u.User.Username(), "password": password, "dbname": strings.TrimPrefix(u.Path, "/"),
	}
	for key, all := range u.Query() {
		values[key] = cmp.Or(all[0], values[key])
	}
	return dsn.FormatKeywords(sortedPairs(values)), nil
}

// splitHosts returns the values of the keys host and port for the hosts of a URL. As in lib/pq, a single port
// at the end is that of all hosts.
func splitHosts(list string) (hostKey, portKey string, valid bool) {
	var hosts, ports []string
	for entry := range strings.SplitSeq(list, ",") {
		host, port, err := net.SplitHostPort(entry)
		if err != nil {
			host = strings.Trim(entry, "[]")
		}
		if strings.Trim(port, "0123456789") != "" {
			return "", "", false
		}
		hosts, ports = append(hosts, host), append(ports, port)
	}
	if last := ports[len(ports)-1]; strings.Join(ports, "") == last {
		return strings.Join(hosts, ","), last, true
	}
	ports[0] = cmp.Or(ports[0], "5432")
	return strings.Join(hosts, ","), strings.Join(ports, ","), true
}

// sortedPairs returns the values that are not empty.
func sortedPairs(values map[string]string) []dsn.Pair {
	var pairs []dsn.Pair
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if values[key] != "" {
			pairs = append(pairs, dsn.Pair{Key: key, Value: values[key]})
		}
	}
	return pairs
}

// hostsOf returns all hosts of cfg. One that has only a hostaddr is named by it.
func hostsOf(cfg *pq.Config) []pq.ConfigMultihost {
	all := append([]pq.ConfigMultihost{{Host: cfg.Host, Hostaddr: cfg.Hostaddr, Port: cfg.Port}}, cfg.Multi...)
	for i, h := range all {
		if h.Hostaddr.IsValid() && (h.Host == "" || h.Host == "localhost") {
			all[i].Host = h.Hostaddr.String()
		}
	}
	return all
}

// hostAddresses returns the hostaddr of each host that has one.
func hostAddresses(cfg *pq.Config) map[string]string {
	addresses := map[string]string{}
	for _, h := range hostsOf(cfg) {
		if h.Hostaddr.IsValid() {
			addresses[h.Host] = h.Hostaddr.String()
		}
	}
	return addresses
}

// pairsOf returns the parameters for helios.
func pairsOf(cfg *pq.Config) []dsn.Pair {
	var hosts, ports []string
	for _, h := range hostsOf(cfg) {
		hosts, ports = append(hosts, h.Host), append(ports, strconv.Itoa(int(h.Port)))
	}
	values := map[string]string{
		"host": strings.Join(hosts, ","), "port": strings.Join(ports, ","), "dbname": cfg.Database,
		"user": cfg.User, "password": cfg.Password, "passfile": cfg.Passfile, "krbsrvname": cfg.KrbSrvname, "krbspn": cfg.KrbSpn,
		"sslmode": cmp.Or(string(cfg.SSLMode), "require"), "sslnegotiation": string(cfg.SSLNegotiation),
		"options": cfg.Options, "application_name": cfg.ApplicationName, "client_encoding": cfg.ClientEncoding, "datestyle": cfg.Datestyle,
		"timezone": cfg.TZ, "geqo": cfg.Geqo,
		"target_session_attrs": string(cfg.TargetSessionAttrs), "load_balance_hosts": string(cfg.LoadBalanceHosts),
		"min_protocol_version": string(cfg.MinProtocolVersion), "max_protocol_version": string(cfg.MaxProtocolVersion),
	}
	if !cfg.SSLInline {
		values["sslcert"], values["sslkey"], values["sslrootcert"] = tlsFiles(cfg)
	}
	if !cfg.SSLSNI {
		values["sslsni"] = "0"
	}
	if cfg.ConnectTimeout > 0 {
		values["connect_timeout"] = strconv.Itoa(int(cfg.ConnectTimeout.Seconds()))
	}
	var empty []dsn.Pair // such as search_path=''
	for key, value := range cfg.Runtime {
		if value == "" {
			empty = append(empty, dsn.Pair{Key: key})
		}
		if lower := strings.ToLower(key); lower == "timezone" || lower == "datestyle" { // the server ignores the case
			key = lower
		}
		values[key] = value
	}
	return append(sortedPairs(values), empty...)
}

// tlsFiles returns the files that lib/pq would read (ssl.go). Like libpq, it ignores a missing certificate
// of the client, and a missing root certificate unless sslmode asks to verify the server.
func tlsFiles(cfg *pq.Config) (cert, key, root string) {
	missing := func(path string) bool {
		_, err := os.Stat(path)
		return path != "" && errors.Is(err, fs.ErrNotExist)
	}
	if !missing(cfg.SSLCert) {
		cert, key = cfg.SSLCert, cfg.SSLKey
	}
	if strings.HasPrefix(string(cfg.SSLMode), "verify-") || !missing(cfg.SSLRootCert) {
		root = cfg.SSLRootCert
	}
	return cert, key, root
}

var tlsVersions = map[pq.SSLProtocolVersion]uint16{"TLSv1.0": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13}

// tlsChange returns a function that applies the keys for TLS that pgx does not have: sslinline, and the versions.
func tlsChange(cfg *pq.Config) (func(context.Context, *pgx.ConnConfig) error, error) {
	var own []tls.Certificate
	if cfg.SSLInline && cfg.SSLCert != "" {
		certificate, err := tls.X509KeyPair([]byte(cfg.SSLCert), []byte(cfg.SSLKey))
		if err != nil {
			return nil, fmt.Errorf("sslcert and sslkey with sslinline: %w", err)
		}
		own = append(own, certificate)
	}
	var roots *x509.CertPool
	if cfg.SSLInline && cfg.SSLRootCert != "" {
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM([]byte(cfg.SSLRootCert)) {
			return nil, errors.New("sslrootcert with sslinline: it has no certificate in the format PEM")
		}
	}
	change := func(c *tls.Config) {
		if c == nil {
			return
		}
		c.MinVersion, c.MaxVersion = tlsVersions[cfg.SSLMinProtocolVersion], tlsVersions[cfg.SSLMaxProtocolVersion]
		if own != nil {
			c.Certificates = own
			pgfiles.AddIssuers(c, []byte(cfg.SSLRootCert))
		}
		if roots != nil {
			c.RootCAs, c.VerifyPeerCertificate = roots, nil
			if c.InsecureSkipVerify { // with a root certificate, require means verify-ca
				c.VerifyConnection = signedBy(roots)
			}
		}
	}
	return func(_ context.Context, c *pgx.ConnConfig) error {
		change(c.TLSConfig)
		for _, fallback := range c.Fallbacks {
			change(fallback.TLSConfig)
		}
		return nil
	}, nil
}

// signedBy returns a check of the server's certificate that ignores its name.
func signedBy(roots *x509.CertPool) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		for _, certificate := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(certificate)
		}
		_, err := state.PeerCertificates[0].Verify(options)
		return err
	}
}
