package specified

import "testing"

func TestCheckWantsTheWorstFailure(t *testing.T) {
	t.Parallel()
	once := Failure{"a", 1, "timeout", "noon"}
	often := Failure{"b", 12, "refused", "midnight"}
	dead := Failure{"c", 1, "malformed", "infinity"}
	unclaimed := Failure{"", 0, "no subscriber", "infinity"}
	cases := map[string]struct {
		columns  Failure
		failures []Failure
		isTrue   bool
	}{
		"no failure":                       {Failure{}, nil, true},
		"an ended failure keeps its count": {Failure{"", 10, "malformed", ""}, nil, true},
		"an ended failure keeps its time":  {once, nil, false},
		"a failure is missing":             {Failure{}, []Failure{once}, false},
		"a retry counts up to 9":           {Failure{"", 9, "refused", "midnight"}, []Failure{once, often}, true},
		"the milder retry shows":           {once, []Failure{once, often}, false},
		"a dead letter beats any retry":    {Failure{"", 10, "malformed", "infinity"}, []Failure{often, dead}, true},
		"a dead letter counts below 10":    {dead, []Failure{dead}, false},
		"the error is another's":           {Failure{"", 10, "refused", "infinity"}, []Failure{often, dead}, false},
		"an unclaimed event may wait":      {Failure{}, []Failure{unclaimed}, true},
	}
	for name, c := range cases {
		table := Table{Mirrored: true, Rows: []Row{{InBacklog: true, Columns: c.columns, Failures: c.failures}}}
		if err := table.Check(); (err == nil) != c.isTrue {
			t.Errorf("%s: Check() = %v, want an error: %t", name, err, !c.isTrue)
		}
	}
}
