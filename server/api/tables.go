package api

import (
	"context"
	"net/http"
)

// A Streamer answers a request with a stream.
type Streamer interface {
	// Stream writes until ctx ends. If it returns an error, it has written nothing.
	Stream(ctx context.Context, w http.ResponseWriter) error
}

// A headerStreamer is a Streamer whose answer depends on the headers of the request.
type headerStreamer interface {
	StreamFor(ctx context.Context, w http.ResponseWriter, header http.Header) error
}

// An activeStreamer is a Streamer that has metrics.
type activeStreamer interface {
	Activity() (listeners int, ready bool)
}

// tables answers GET /v1/tables with the stream of the tracker, until the client disconnects.
func (h *Handler) tables(w http.ResponseWriter, r *http.Request) error {
	switch {
	case h.cfg.Tables == nil:
		return &Error{Code: CodeNotFound, Message: "this companion has no WAL", Hint: "use another companion"}
	case r.Method == http.MethodHead:
		return nil
	}
	var err error
	if s, ok := h.cfg.Tables.(headerStreamer); ok {
		err = s.StreamFor(r.Context(), w, r.Header)
	} else {
		err = h.cfg.Tables.Stream(r.Context(), w)
	}
	if err != nil {
		return &Error{Code: CodeBusy, Message: err.Error(), Hint: "try again, or use another companion"}
	}
	return nil
}
