// Package actions changes deliveries, subscribers and groups for operators. The command and the
// console call the same functions. Package inspect selects the deliveries.
//
//   - [Retry] makes dead letters and retrying deliveries due immediately.
//   - [Pass] turns failing deliveries into dead letters, so that later events can pass them.
//   - [Withdraw] stops deliveries that must not be made.
//   - [Discard] copies dead letters to a safe place, and deletes them.
//   - [Resend] delivers events again that were already handled. [FindRepeats] selects them.
//   - [Pause] and [Resume] stop and restart delivery to one subscriber, and [Replay] sends it past
//     events.
//
// Each of these writes an audit record, which names the operator: see [Order]. Retry, Resend and
// Replay only queue deliveries for the workers. Pass, Withdraw and Discard store what they have
// stopped: see package stops. Pass, Withdraw and Replay hold their subscribers while they act.
//
// The database remembers subscribers and groups by name. [Rename] repairs a rename that was
// deployed without outbox.WithFormerName, and [RenameGroup] renames a stopped group. [Forget],
// [ForgetGroup] and [ForgetAwaited] remove what a service's code does not have any more.
package actions
