package pgctl

import (
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgwal"
)

// Trials returns the checks of configurations that the server does not use yet.
func (i *Instance) Trials() *Trials { return i.trials }

// assemble returns an Instance with all its parts. cfg has its defaults.
func assemble(cfg Config, user account.User) *Instance {
	installed := &programs{given: cfg.Binaries, dir: cfg.Dir}
	data := datadir.New(cfg.Name, cfg.Dir, cfg.State, user)
	conf := pgconf.New(data, user, pgconf.Config{
		Detached: cfg.Detached, Original: cfg.Original, Base: cfg.baseSettings(), Settings: cfg.Settings,
		Programs: func() pgconf.Programs { return installed.ofData() },
	})
	pgWAL, reader := pgwal.New(data, user, conf), walReader{cfg.Dir}
	tools := &toolRunner{detached: cfg.Detached, user: user, programs: installed, data: data}
	i := &Instance{cfg: cfg, user: user, programs: installed, data: data, conf: conf, pgWAL: pgWAL, reader: reader, tools: tools}
	i.ends = &endFinder{reader: reader, server: i.current, turn: make(chan struct{}, 1)}
	i.trials = &Trials{host: i, spare: cfg.Spare, user: user, programs: installed, data: data, conf: conf}
	i.cloner = &cloner{user: user, programs: installed, data: data, conf: conf, pgWAL: pgWAL, tools: tools}
	i.rewinder = &rewinder{host: i, user: user, data: data, conf: conf, pgWAL: pgWAL, reader: reader, tools: tools}
	i.restorer = &restorer{
		host: i, log: cfg.Log, socketDir: cfg.SocketDir, original: cfg.Original, base: cfg.baseSettings(),
		user: user, programs: installed, data: data, conf: conf, tools: tools,
	}
	i.upgrader = &upgrader{host: i, superuser: cfg.Superuser, user: user, programs: installed, data: data, conf: conf, tools: tools}
	return i
}

// Data returns the directories of the server.
func (i *Instance) Data() *datadir.Dir { return i.data }

// Conf returns the configuration files of the server.
func (i *Instance) Conf() *pgconf.Files { return i.conf }

// WAL returns the server's pg_wal.
func (i *Instance) WAL() *pgwal.Dir { return i.pgWAL }

// Configure calls [pgconf.Files.Configure].
func (i *Instance) Configure(settings map[string]string) error { return i.conf.Configure(settings) }

// SetStandby calls [pgconf.Files.SetStandby].
func (i *Instance) SetStandby(primaryConninfo string) error {
	return i.conf.SetStandby(primaryConninfo)
}
