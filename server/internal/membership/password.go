package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/credentials"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A PasswordPlace is the answer to a joining companion that asks for the cluster's password.
// Without certificates, companions usually run on one machine, and only companions of the same user
// can read the file.
type PasswordPlace struct {
	File     string `json:"file"`     // path of the password file; "" if unused
	Password string `json:"password"` // only if Config.Insecure is set
}

// HandlePassword returns the cluster's password, or the path of its file, to a joining companion.
func (k *Keeper) HandlePassword(context.Context, struct{}) (PasswordPlace, error) {
	password, err := k.cfg.Passwords.Read()
	switch {
	case k.cfg.TLS || password == "":
		return PasswordPlace{}, err
	case k.cfg.Insecure:
		return PasswordPlace{Password: password}, err
	}
	return PasswordPlace{File: k.cfg.Passwords.Path}, err
}

// learnPassword fetches the cluster's password from the companion of a member, and requires
// it from subscribers of this companion's relay.
func (k *Keeper) learnPassword(ctx context.Context, m failover.Member) error {
	if k.cfg.TLS || k.cfg.Passwords.Path == "" {
		return nil
	}
	var place PasswordPlace
	err := k.peers.CallMember(ctx, m, peer.PathPassword, struct{}{}, &place)
	if errors.Is(err, &api.Error{Code: peer.CodeOlder}) {
		return nil // a companion of the first release, whose cluster has no password
	}
	if err == nil && place.File != "" {
		place.Password, err = k.cfg.Passwords.ReadAt(place.File)
		if err != nil {
			err = fmt.Errorf("%w; run all companions as the same user, or use certificates", err)
		}
	}
	if err != nil || place.Password == "" {
		return err
	}
	return errors.Join(k.cfg.Passwords.Write(place.Password), k.requirePassword())
}

// requirePassword makes the relay require the password in the node's file from its subscribers.
func (k *Keeper) requirePassword() error {
	if k.cfg.TLS || k.cfg.Passwords.Path == "" {
		return nil
	}
	password, err := k.cfg.Passwords.Read()
	if err != nil {
		return err
	}
	users, err := k.cfg.Passwords.Users(password)
	if err != nil {
		return err
	}
	return k.node.Relay().SetUsers(users)
}

// hasPassword reports whether the node has a password file, or needs none.
func (k *Keeper) hasPassword() bool {
	password, _ := k.cfg.Passwords.Read() // the start has failed if the file cannot be read
	return password != "" || k.cfg.TLS || k.cfg.Passwords.Path == ""
}

// lacksPassword reports whether the node's cluster is known to have a password that the node lacks.
func (k *Keeper) lacksPassword() bool {
	return !k.hasPassword() && credentials.MadeWithPassword(k.cfg.DataDir)
}

// admit lets a member follow the leader. Before that, a node without the cluster's password asks
// the other members for it, because connections for WAL keep the password that they began with.
// admit returns false if the member was admitted before.
func (k *Keeper) admit(ctx context.Context) bool {
	if k.IsAdmitted() {
		return false
	}
	k.fetchPassword(ctx)
	close(k.admitted)
	return true
}

// awaitPassword keeps asking the members while the node is known to need a password that it lacks.
func (k *Keeper) awaitPassword(ctx context.Context) {
	for k.lacksPassword() && wait.For(ctx, time.Second) == nil {
		k.fetchPassword(ctx)
	}
}

// AdmitIfReturning admits a companion that has been a member before, and has the password if it needs
// one. It then follows the leader without waiting for [Keeper.Run]. Call it once, before Run.
func (k *Keeper) AdmitIfReturning() {
	if !k.log.Fresh() && !k.lacksPassword() {
		close(k.admitted)
	}
}

// Admitted returns a channel that is closed when the node may follow the leader.
func (k *Keeper) Admitted() <-chan struct{} { return k.admitted }

// IsAdmitted reports whether the node may follow the leader.
func (k *Keeper) IsAdmitted() bool {
	select {
	case <-k.admitted:
		return true
	default:
		return false
	}
}

// fetchPassword asks one member after the other until the node has a password, the primary first.
func (k *Keeper) fetchPassword(ctx context.Context) {
	state := k.log.State()
	primary, _ := state.Member(state.Primary)
	for _, m := range append([]failover.Member{primary}, state.Members...) {
		if k.hasPassword() || m.Postgres == "" || m.Name == k.cfg.Self.Name {
			continue
		}
		asking, cancel := context.WithTimeoutCause(ctx, peer.CallBudget, errNoAnswer)
		if err := k.learnPassword(asking, m); err != nil {
			k.logger.DebugContext(ctx, "a member did not tell the password", "member", m.Name, "error", err)
		}
		cancel()
	}
}
