package walfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/heliosdb/helios/wal"
)

// slotsName is the name of the file with the slots.
const slotsName = "slots.json"

// SaveSlots stores the position that each slot has confirmed. The positions survive a crash and
// [Spool.Reset].
func (s *Spool) SaveSlots(slots map[string]wal.LSN) error {
	text, err := json.MarshalIndent(slots, "", "\t")
	if err != nil {
		return failed(err)
	}
	s.syncing.Lock()
	defer s.syncing.Unlock()
	return failed(s.disk.replace(slotsName, bytes.NewReader(append(text, '\n'))))
}

// LoadSlots returns the slots that SaveSlots has stored, or an empty map.
func (s *Spool) LoadSlots() (map[string]wal.LSN, error) {
	name := s.disk.file(slotsName)
	text, err := os.ReadFile(name)
	slots := map[string]wal.LSN{}
	if errors.Is(err, fs.ErrNotExist) {
		return slots, nil
	}
	if err != nil {
		return nil, failed(err)
	}
	if err := json.Unmarshal(text, &slots); err != nil {
		return nil, fmt.Errorf("walfile: %s: %w", name, err)
	}
	if slots == nil { // the file contains null
		slots = map[string]wal.LSN{}
	}
	return slots, nil
}
