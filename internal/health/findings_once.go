package health

import (
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// repeatAfter is how long a finding is not logged again. It covers the start of a process.
const repeatAfter = time.Minute

// ServerFindings identifies a database for the parts of a process. Parts share it if they have the same store, or the same
// logger and database.
type ServerFindings struct {
	Store any
	Log   *slog.Logger
	// Identity is that of the database, or empty if it is unknown.
	Identity string
}

type loggedFinding struct {
	server        ServerFindings // has either the store, or the others
	code, setting string
	severity      driver.Severity
}

// logged has the times of the findings that this process has logged recently.
var logged = struct {
	sync.Mutex
	at map[loggedFinding]time.Time
}{at: map[loggedFinding]time.Time{}}

// Unlogged removes the findings about the server that another part of the process has just logged, and notes the others as
// logged. It changes found. It may be called concurrently.
func (s ServerFindings) Unlogged(found []driver.Finding) []driver.Finding {
	var servers []ServerFindings
	if reflect.ValueOf(s.Store).Kind() == reflect.Pointer {
		servers = append(servers, ServerFindings{Store: s.Store})
	}
	if s.Identity != "" {
		servers = append(servers, ServerFindings{Log: s.Log, Identity: s.Identity})
	}
	logged.Lock()
	defer logged.Unlock()
	maps.DeleteFunc(logged.at, func(_ loggedFinding, at time.Time) bool { return time.Since(at).Abs() > repeatAfter })
	var added []loggedFinding // One call can have several findings with the same code and setting.
	found = slices.DeleteFunc(found, func(f driver.Finding) (isRepeated bool) {
		if isOwn := strings.HasPrefix(f.Setting, "Config.") || strings.HasPrefix(f.Setting, "consumer "); isOwn {
			return false
		}
		for _, server := range servers {
			key := loggedFinding{server, f.Code, f.Setting, f.Severity}
			if _, isKnown := logged.at[key]; isKnown {
				isRepeated = true
			} else {
				added = append(added, key)
			}
		}
		return isRepeated
	})
	for _, key := range added {
		logged.at[key] = time.Now()
	}
	return found
}
