package flow

const (
	// A receiver that refuses half of the calls at random rarely reaches maxDebt.
	maxDebt   = 24
	repayment = 2
)

// debt measures whether most calls are refused. A refusal adds one, and an accepted call repays
// two, so the debt grows only while more than two thirds of the calls are refused.
//
// Refusals often return sooner than successes. So the debt is also counted in the order in which
// the calls started, where a call without a result counts as accepted.
type debt struct {
	byResult, byStart int
	first, latest     Call // the range in which calls without a result count as accepted
}

func (d *debt) repay() { d.byResult = max(d.byResult-repayment, 0) }

func (d *debt) add(call Call) {
	if d.byResult == 0 {
		*d = debt{first: call, latest: call - 1}
	}
	d.byResult++
	d.byStart++
	if call >= d.first {
		d.byStart += repayment // the call has counted, or is about to count, as accepted
	}
	if call > d.latest {
		d.byStart -= repayment * int(call-d.latest)
		d.latest = call
	}
}

// ignore records that a call counts neither as accepted nor as refused.
func (d *debt) ignore() { d.byStart += repayment }

func (d *debt) amount() int { return min(d.byResult, d.byStart) }
