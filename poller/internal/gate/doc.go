// Package gate tells publishers whether they must send NOTIFY.
//
// PostgreSQL serialises commits that notify, which limits the publishers' throughput. So publishers
// notify only while the worker sleeps. The switch, called the gate, is an advisory lock that the
// insert trigger tries to take in shared mode, at the publisher's commit:
//
//   - The gate is closed while the worker holds the lock exclusively. The trigger does not get the
//     lock, and notifies.
//   - Otherwise the gate is open. The trigger gets the lock and stays silent, so the worker must
//     poll. The gate cannot close until all silent transactions have ended.
package gate
