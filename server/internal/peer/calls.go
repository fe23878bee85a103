package peer

import (
	"time"

	"github.com/heliosdb/helios/server/api"
)

// Paths of the calls between companions.
const (
	PathReport  = "/peer/report"
	PathAssign  = "/peer/assign"
	PathSeal    = "/peer/seal"
	PathPrepare = "/peer/prepare"
	PathStop    = "/peer/stop"
	PathPromote = "/peer/promote"
	PathObserve = "/peer/observe"
	PathJoin    = "/peer/join"
	PathOrder   = "/peer/order"
	PathReinit  = "/peer/reinit"
	PathKnown   = "/peer/known"
	PathPark    = "/peer/park"
	PathHello   = "/peer/hello"
	PathStops   = "/peer/stops"

	PathPassword = "/peer/password"
	PathKey      = "/peer/key"

	PathTryConfig     = "/peer/config/try"
	PathInspectConfig = "/peer/config/inspect"
	PathWrittenConfig = "/peer/config/written"

	PathCancelReinit = "/peer/reinit/cancel" // a field of PathReinit would make an earlier release begin a clone
)

// Error codes of the calls between companions, besides those of the API.
const (
	CodeTaken     api.Code = "name_taken" // permanent: repeating the request does not help
	CodeNoMember  api.Code = "not_a_member"
	CodeWrongNode api.Code = "wrong_node"
	CodeWitness   api.Code = "witness"
	CodeOlder     api.Code = "older_release" // the companion does not know the call
)

// HeaderAddressee has the name of the member that a call is meant for. Earlier releases neither send
// nor check it.
const HeaderAddressee = "Helios-Addressee"

// HeaderKey has the [Key] of the companion that is called. Earlier releases neither send nor check it.
const HeaderKey = "Helios-Key"

// HeaderRun has the Run of a companion's reports, in its answer to PathPark. Earlier releases do not send it.
const HeaderRun = "Helios-Run"

// MaxCall limits the size of a request or an answer between companions.
const MaxCall = 4 << 20

// CallBudget limits calls that normally answer at once.
const CallBudget = 2 * time.Second

// DialBudget is the time after which a port that does not answer counts as silent.
const DialBudget = 200 * time.Millisecond

// OrderDial is the time limit for the test whether a member's companion answers.
const OrderDial = time.Second
