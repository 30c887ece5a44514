// Package schema knows what the schema of the outbox consists of, and how a database differs from
// that. Package migrations makes the schema; this one is apart so that a worker does not link the
// migration tool.
package schema

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
)

// Latest is the schema version that this build needs: the number of the newest migration.
const Latest = 25

// IDSequence is the name that BIGSERIAL gives to the sequence of events.outbox.id.
const IDSequence = "events.outbox_id_seq"

// ErrNewer is returned for a schema with migrations that this build does not know.
var ErrNewer = errors.New("the outbox schema is newer than this build")

// RefuseNewer returns [ErrNewer] for a version above [Latest], with what to do.
func RefuseNewer(version int) error {
	if version <= Latest {
		return nil
	}
	return fmt.Errorf("%w: it has version %d, this build knows %d; use a newer outbox", ErrNewer, version, Latest)
}

// objectsFile lists the objects of the schema. `make generate` writes it from the migrations.
//
//go:embed objects.json
var objectsFile []byte

// Object is one object of the schema: see the query SchemaObjects.
type Object = eventsdb.SchemaObjectsRow

// List is the content of objects.json.
type List struct {
	Version int      // the newest migration
	Objects []Object // what is there after it
	Modes   []Object // what other modes of NOTIFY put in place of some of them
}

// Tables returns the names of the tables.
func (l List) Tables() (names []string) {
	for _, o := range l.Objects {
		if o.Kind == KindTable {
			names = append(names, o.Name)
		}
	}
	return names
}

// Expected returns the objects that the migrations make.
func Expected() (list List, err error) {
	if err := json.Unmarshal(objectsFile, &list); err != nil {
		return list, fmt.Errorf("objects.json: %w", err)
	}
	if list.Version != Latest {
		return list, fmt.Errorf("objects.json has the schema of version %d, not %d: run `make generate`", list.Version, Latest)
	}
	return list, nil
}

// The kinds of objects.
const (
	KindTable       = "table"
	KindLogging     = "write-ahead log of table"
	KindColumn      = "column"
	KindSequence    = "sequence"
	KindNotNull     = "NOT NULL of column"
	KindDefault     = "default of column"
	KindFunction    = "function"
	KindExecute     = "EXECUTE on function"
	KindTrigger     = "trigger"
	KindAutovacuum  = "autovacuum setting"
	KindStatistics  = "statistics target of column"
	KindPrimaryKey  = "primary key"
	KindCheck       = "check"
	KindForeignKey  = "foreign key"
	KindIndex       = "index"
	KindNamespace   = "namespace of the public ids"
	KindIdentity    = "replica identity of table"
	KindReceipt     = "receipt"
	KindSubscribers = "list of subscribers"
	KindGroups      = "list of groups"
	KindMark        = "progress"
	KindRecord      = "record of migrations"
)

// kinds is the order of repairs: first what others need, last what takes long.
var kinds = []string{
	KindTable, KindLogging, KindIdentity, KindColumn, KindNamespace, KindSequence, KindNotNull, KindDefault, KindFunction, KindExecute,
	KindTrigger, KindAutovacuum, KindStatistics, KindPrimaryKey, KindCheck, KindForeignKey, KindIndex,
}

// The states of an object that differs. Else the state is what stands in its place.
const (
	Missing   = "missing"
	Disabled  = "disabled" // or, a constraint, not validated
	Invalid   = "invalid"
	Different = "different"
)

// Difference is an object of the schema that a database lacks, or has in another form.
type Difference struct {
	Want  Object
	Found *Object // what has its definition or its name; nil: nothing
	State string  // [Missing], [Disabled], [Invalid], [Different], or what stands in its place
}

// String returns a clause such as "trigger outbox_notify of events.outbox is missing".
func (d Difference) String() string { return d.Name() + " is " + d.State }

func (d Difference) Name() string {
	switch d.Want.Kind {
	case KindSequence:
		return d.Want.Kind + " " + d.Want.Name
	case KindTable, KindLogging, KindIdentity, KindFunction, KindExecute:
		return d.Want.Kind + " events." + d.Want.Name
	case KindAutovacuum, KindNamespace, KindReceipt, KindSubscribers, KindGroups, KindMark, KindRecord:
		return d.Want.Kind + " in events." + d.Want.Relation
	}
	return d.Want.Kind + " " + d.Want.Name + " of events." + d.Want.Relation
}

// StopsWorkers reports whether no worker can work without the object. Any other difference only
// delays events or weakens a rule.
func (d Difference) StopsWorkers() bool {
	if d.State != Missing {
		return false
	}
	switch d.Want.Kind {
	case KindTable, KindColumn:
		return true
	case KindIdentity:
		return d.Want.Name == "outbox" // no event can be marked
	case KindFunction:
		return !strings.Contains(d.Want.Definition, "RETURNS trigger")
	}
	return false
}
