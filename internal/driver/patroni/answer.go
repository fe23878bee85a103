package patroni

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/wal"
)

const wrongPort = "check that the address is that of restapi.connect_address"

// parseCluster returns the members in an answer to GET /cluster. It leaves out those that have no address yet.
func parseCluster(body []byte) ([]front.Member, error) {
	var answer struct {
		Members []struct {
			Host     string       `json:"host"`
			Port     uint16       `json:"port"`
			Role     string       `json:"role"`
			Timeline wal.Timeline `json:"timeline"`
			Tags     struct {
				NoLoadBalance any `json:"noloadbalance"`
			} `json:"tags"`
		} `json:"members"`
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		return nil, fmt.Errorf("the answer is no list of members (%w): %s", err, wrongPort)
	}
	if n := len(answer.Members); n > front.MaxMembers {
		return nil, fmt.Errorf("%d members are more than %d: name the hosts in the connection string instead", n, front.MaxMembers)
	}
	hasLeader := false
	for _, m := range answer.Members {
		hasLeader = hasLeader || isLeader(m.Role)
	}
	var members []front.Member
	for _, m := range answer.Members {
		if m.Host == "" {
			continue
		}
		m.Port = cmp.Or(m.Port, 5432)
		if hasLeader && !isLeader(m.Role) { // a replica may have left the cluster by a promotion that Patroni has not made
			m.Timeline = 0
		}
		addr := net.JoinHostPort(m.Host, strconv.Itoa(int(m.Port)))
		if !slices.ContainsFunc(members, func(o front.Member) bool { return o.Addr == addr }) {
			members = append(members, front.Member{Addr: addr, NoReads: isTrue(m.Tags.NoLoadBalance), Lag: -1, Timeline: m.Timeline})
		}
	}
	if len(members) == 0 {
		return nil, errors.New("the answer names no member with a host: check the cluster with patronictl list")
	}
	return members, nil
}

// isLeader reads the role of a member (cluster_as_json in patroni/utils.py).
func isLeader(role string) bool { return role == "leader" || role == "standby_leader" }

// isTrue reads a tag, which has the type that it had in the YAML file. Patroni uses Python's bool (patroni/tags.py), so
// the text "false" is true.
func isTrue(tag any) bool {
	return tag != nil && tag != false && tag != "" && tag != 0.0
}

// parseSystemID returns the system identifier in an answer to GET /patroni.
func parseSystemID(body []byte) (uint64, error) {
	var answer struct {
		ID uint64 `json:"database_system_identifier,string"`
	}
	if json.Unmarshal(body, &answer) != nil || answer.ID == 0 {
		return 0, errors.New("the answer has no database_system_identifier: wait until the member has its data, and " + wrongPort)
	}
	return answer.ID, nil
}
