//! At most one compare-and-set succeeds per index, since it raises the key's index. This holds even if neither result
//! is ever read.

use super::writers::Writers;
use super::{Broken, Law, broken, told};
use crate::Index;
use crate::history::{Action, History, Nanos, Outcome};
use std::cmp::Reverse;

/// Finds two that succeeded on the same index, or on a lower index after a higher one.
pub fn check(history: &History, writers: &Writers) -> Result<(), Broken> {
    // Skips one that may have written the current value, which keeps the index.
    let swaps = history
        .operations
        .iter()
        .enumerate()
        .filter_map(|(at, it)| match (&it.action, &it.outcome) {
            (
                Action::Cas {
                    expect: expect @ 1..,
                    ..
                },
                Outcome::Wrote {
                    at: returned,
                    took: true,
                },
            ) if writers.is_unique(at) => Some((&*it.key, Reverse(*expect), *returned, at)),
            _ => None,
        });
    let mut swaps: Vec<(&str, Reverse<Index>, Nanos, usize)> = swaps.collect();
    swaps.sort_unstable();
    for of_key in swaps.chunk_by(|a, b| a.0 == b.0) {
        // Of the swaps on a higher index, the one that returned first.
        let mut first = of_key[0];
        for (above, swap) in of_key.iter().zip(&of_key[1..]) {
            let other = if above.1 == swap.1 {
                Some(above.3)
            } else {
                (first.2 < history.operations[swap.3].invoked).then_some(first.3)
            };
            if let Some(other) = other {
                let [one, rival] = [swap.3, other].map(|at| told(&history.operations[at]));
                let says = format!("{one} took effect on {}, although {rival} had", swap.0);
                return Err(
                    broken(history, swap.3, Law::CasHonesty, says).naming(history, Some(other))
                );
            }
            first = if swap.2 < first.2 { *swap } else { first };
        }
    }
    Ok(())
}
