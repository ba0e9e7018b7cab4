//! The one guarantee of a stale read: it returns a value that was written.

use crate::Table;
use crate::history::{History, Nanos, Outcome};
use crate::witness::{Broken, Law};

/// The first stale read of a value whose write was not yet invoked, or had no effect.
pub fn invented(history: &History) -> Option<Broken> {
    let mut first: Table<(&str, &str), Nanos> = Table::default();
    for operation in history.operations.iter().filter(|it| it.outcome != Outcome::Failed && !it.is_refused()) {
        for (key, value) in operation.puts() {
            first.entry((key, value)).and_modify(|at| *at = operation.invoked.min(*at)).or_insert(operation.invoked);
        }
    }
    history.operations.iter().enumerate().filter(|(_, it)| !it.is_linearizable()).find_map(|(position, operation)| {
        let Outcome::Read { at, found: Some(found), .. } = &operation.outcome else { return None };
        first.get(&(&*operation.key, &*found.value)).is_none_or(|written| written > at).then(|| {
            let says =
                format!("client {}'s stale read of {} shows {}, which nobody had written", operation.client, operation.key, found.value);
            Broken { law: Law::IndexHonesty, says, operation: position, at: operation.invoked }
        })
    })
}
