//! L2: no fenced write takes effect after another client was granted the lock. Checked from client observations alone.
//!
//! An unfenced holder may overlap with the next one, since it may learn late that it lost the lock; a fenced write may
//! not.

use super::observed::LockObservations;
use sim_record::judgements::judged;
use sim_record::{Outcome, Violation};

pub(super) fn violations(seen: &LockObservations) -> Vec<Violation> {
    let mut found = Vec::new();
    for write in seen
        .fenced
        .iter()
        .filter(|write| write.outcome == Outcome::Ok(()))
    {
        judged("L2-mutual-exclusion", 1);

        let rank = |token: &muster_model::LockToken| (token.create_index, token.lock_index);
        let later = |taken: &&super::observed::Taken| {
            taken.token.key == write.token.key
                && rank(&taken.token) > rank(&write.token)
                && taken.returned < write.invoked
        };
        if let Some(taken) = seen.taken.iter().find(later) {
            let message = format!(
                "{} was written under {} after {} was given",
                write.value, write.token, taken.token
            );
            found.push(Violation {
                id: "L2-mutual-exclusion",
                message,
                at: write.invoked,
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::observed::{Fenced, Taken};
    use super::{LockObservations, Outcome, violations};
    use muster_model::{LockToken, SessionId};

    #[test]
    fn a_fenced_write_may_not_begin_after_the_next_holder_has_its_lock() {
        let token = |lock_index: u64| LockToken {
            session: SessionId::from_u128(lock_index.into()),
            key: "lock/0".into(),
            create_index: 12,
            lock_index,
        };
        let violations_at = |invoked| {
            let taken = Taken {
                token: token(2),
                returned: 15,
            };
            let write = Fenced {
                token: token(1),
                value: "v".to_owned(),
                invoked,
                outcome: Outcome::Ok(()),
            };
            let seen = LockObservations {
                taken: vec![taken],
                fenced: vec![write],
                ..LockObservations::default()
            };
            violations(&seen).len()
        };

        assert_eq!([14, 16].map(violations_at), [0, 1]);
    }
}
