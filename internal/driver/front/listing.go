package front

import (
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Listing has the servers of a cluster, as its manager names them. It says nothing about roles.
type Listing struct {
	SystemID uint64 // of the cluster; 0 if one of its servers has given the listing
	Members  []Member
}

// A Member is one server of a Listing.
type Member struct {
	Addr    string        // host:port
	NoReads bool          // whether the operator has excluded it from the reads on replicas
	Lag     time.Duration // -1 if it is not known

	// Timeline is one that the cluster has reached, so that a primary of a lower one is outdated; 0 if the member proves none.
	Timeline wal.Timeline
}

// MaxMembers is the size of the longest Listing. It limits the hosts to which one answer can make the driver connect.
const MaxMembers = 64
