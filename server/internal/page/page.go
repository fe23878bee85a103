package page

import (
	"context"
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"
	"strconv"
	"time"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/doctor"
	"github.com/heliosdb/helios/topology"
)

//go:embed files
var embedded embed.FS

// Path is where the page is.
const Path = "/ui/"

// An API is the handler of the companion's API. *api.Handler implements it.
type API interface {
	Overview() *api.Overview
	Permits(r *http.Request) (queries, orders error)
}

// Config configures a Page. All fields are required.
type Config struct {
	API API
	// Bulletin returns the newest bulletin and the time when it arrived.
	Bulletin func() (*topology.Bulletin, time.Time)
	// SilentAfter is the age beyond which a bulletin is not shown as current.
	SilentAfter time.Duration
	// Silent asks the other companions, and returns why some do not answer, by name. It is called only while
	// there is no leader.
	Silent func(ctx context.Context) map[string]error
}

// A Page serves the requests below Path. It is safe for concurrent use.
type Page struct {
	cfg      Config
	mux      http.ServeMux
	recorder recorder
	absence  absence
}

// New returns a page. Its charts stay empty without Run.
func New(cfg Config) *Page {
	p := &Page{cfg: cfg, recorder: recorder{silentAfter: cfg.SilentAfter}}
	files, err := fs.Sub(embedded, "files")
	if err != nil {
		panic(err) // the name is valid
	}
	p.mux.Handle("GET "+Path, http.StripPrefix(Path, http.FileServerFS(files)))
	p.mux.HandleFunc("GET "+Path+"access.json", p.access)
	p.mux.HandleFunc("GET "+Path+"state.json", p.query(func(*http.Request) any { return p.state(time.Now()) }))
	p.mux.HandleFunc("GET "+Path+"charts.json", p.query(func(r *http.Request) any {
		after, _ := strconv.ParseInt(r.URL.Query().Get("after"), 10, 64) // 0 asks for all
		return p.recorder.stepsAfter(after)
	}))
	return p
}

// Run records the data for the charts until ctx ends.
func (p *Page) Run(ctx context.Context) error {
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case now := <-tick.C:
			b, at := p.cfg.Bulletin()
			if p.recorder.add(b, at, now); now.Sub(at) > sampleInterval {
				p.absence.refresh(ctx, p.cfg.Silent)
			} else {
				p.absence.clear()
			}
		}
	}
}

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// ServeHTTP implements http.Handler.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Frame-Options", "DENY")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store") // the files change with the binary, and have no date
	p.mux.ServeHTTP(w, r)
}

// access answers which credentials the request lacks, so that the page can ask for the token before it is refused.
func (p *Page) access(w http.ResponseWriter, r *http.Request) {
	queries, orders := p.cfg.API.Permits(r)
	writeJSON(w, http.StatusOK, map[string]error{"queries": queries, "orders": orders})
}

// query returns a handler for clients that may query the API.
func (p *Page) query(answer func(*http.Request) any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if refusal, _ := p.cfg.API.Permits(r); refusal != nil {
			w.Header().Set("WWW-Authenticate", `Bearer realm="helios"`)
			writeJSON(w, http.StatusUnauthorized, refusal)
			return
		}
		writeJSON(w, http.StatusOK, answer(r))
	}
}

// A state is everything that the page shows about this moment.
type state struct {
	Now      time.Time        `json:"now"`
	Name     name             `json:"name"`
	Cluster  *api.Overview    `json:"cluster"`
	Current  bool             `json:"current"` // false: the bulletin is old, because there is no leader
	Silent   []string         `json:"silent"`  // members whose companions do not answer
	Verdict  verdict          `json:"verdict"`
	Findings []doctor.Finding `json:"findings"`
}

func (p *Page) state(now time.Time) state {
	o := p.cfg.API.Overview()
	_, at := p.cfg.Bulletin()
	s := state{Now: now, Name: nameOf(o), Cluster: o, Current: o.Leader.Name != "" && o.Bulletin != nil && now.Sub(at) <= p.cfg.SilentAfter, Silent: []string{}}
	silent := unreported(o.Bulletin)
	if !s.Current {
		silent = p.absence.get()
		o.Leader = api.Leader{} // a leader that sends nothing decides nothing
	}
	for _, m := range o.Members {
		if silent[m.Name] != nil {
			s.Silent = append(s.Silent, m.Name)
		}
	}
	asked := silent
	if s.Current { // the bulletin says it all
		asked = nil
	}
	s.Findings = append([]doctor.Finding{}, doctor.Review(o, asked, now)...)
	s.Verdict = judge(o, silent, s.Findings, &p.recorder, now)
	return s
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v) //nolint:errcheck,errchkjson // the client has disconnected
}
