package wal

// An Archive is what one node knows about the cluster's WAL archive, which PostgreSQL fills with
// archive_command or archive_library. The node's companion reports it. Do not change it.
type Archive struct {
	Mode     string `json:"mode"`             // the node's archive_mode: off, on or always
	SystemID uint64 `json:"system_id,string"` // system identifier of the WAL that the positions refer to

	// Complete is the position up to which all WAL was archived, except the files in Missing and
	// Unverified. It is zero if it is not known.
	Complete Position `json:"complete"`
	// Archived is how far the node itself has archived the last timeline that it was the primary of.
	Archived Position `json:"archived"`

	Waiting int    `json:"waiting,omitempty"` // of a primary: number of finished WAL files that are not archived yet
	Problem string `json:"problem,omitempty"` // why a primary does not archive them, or why a replica does not keep them

	// Missing lists the gaps in the archive: names of WAL files, or ranges as FIRST-LAST.
	Missing []string `json:"missing,omitempty"`
	// Unverified lists the files of earlier primaries that the archive refused while it accepted
	// other files. The archive probably has them already. The node keeps copies.
	Unverified []string `json:"unverified,omitempty"`
	// Lacking has the next files that a primary must archive and does not have, in the form of Missing.
	Lacking []string `json:"lacking,omitempty"`

	// Saved has the segments that a former primary keeps in SavedDir until they are archived, in the form of Missing.
	// Rescued has those that it has archived itself. SavedProblem says why it cannot do so.
	Saved        []string `json:"saved,omitempty"`
	SavedDir     string   `json:"saved_dir,omitempty"`
	SavedProblem string   `json:"saved_problem,omitempty"`
	Rescued      []string `json:"rescued,omitempty"`

	// Dir is the directory on the node with the list of gaps and with the copies; "" if there are none.
	Dir string `json:"dir,omitempty"`
}

// Enabled reports whether the node archives WAL when it is the primary. It is false for nil.
func (a *Archive) Enabled() bool { return a != nil && a.Mode != "off" }
