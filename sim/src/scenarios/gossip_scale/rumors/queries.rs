//! G12: a query gets at most one response per member, and none after its deadline.

use super::{SECOND, SUBJECT};
use crate::scenarios::gossip_scale::world::GossipWorld;
use muster_gossip::{GossipInput, GossipOutput, QuestionReply, QuestionSpec};
use std::collections::BTreeSet;

const MEMBERS: usize = 8;

pub(super) fn simulate(seed: u64) -> Result<(), String> {
    let mut world = GossipWorld::formed(seed, MEMBERS);
    world.link.duplicates = 0.5;
    let (payload, scope) = Default::default();
    let ask = QuestionSpec {
        name: "load".to_owned(),
        payload,
        scope,
        patience: Some(3 * SECOND),
        relays: 2,
        until: 100,
    };
    world.input(
        SUBJECT,
        GossipInput::Ask {
            ticket: 1,
            id: seed.into(),
            ask,
        },
    );
    world.run_for(SECOND);
    let asked = world.replies.iter().find_map(|reply| {
        if let GossipOutput::Asked(question) = reply {
            Some(question.clone())
        } else {
            None
        }
    });
    let question = asked.ok_or("no member received the query")?;
    for member in 0..MEMBERS {
        world.input(
            member,
            GossipInput::Say {
                question: question.clone(),
                word: QuestionReply::Answer("1".into()),
            },
        );
        world.run_for(SECOND / 2);
    }
    check(&world.replies)
}

fn check(replies: &[GossipOutput]) -> Result<(), String> {
    let (mut answered, mut is_over) = (BTreeSet::new(), false);
    for reply in replies {
        match reply {
            GossipOutput::Said { by, .. } if is_over => {
                return Err(format!(
                    "the response of {by} came after the query's deadline"
                ));
            }
            GossipOutput::Said {
                by,
                word: QuestionReply::Answer(_),
                ..
            } if !answered.insert(by) => {
                return Err(format!("the answer of {by} came twice"));
            }
            GossipOutput::Finished { .. } => is_over = true,
            _ => {}
        }
    }
    if is_over && !answered.is_empty() {
        Ok(())
    } else {
        Err("the query got no response, or did not finish".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::scenarios::gossip_scale::world::name_of;
    use muster_gossip::{GossipOutput, QuestionReply, QuestionResult};

    #[test]
    fn a_second_and_a_late_answer_are_wrong() {
        let said = |by| GossipOutput::Said {
            ticket: 1,
            by: name_of(by),
            word: QuestionReply::Answer("1".into()),
        };
        let end = || GossipOutput::Finished {
            ticket: 1,
            tally: QuestionResult {
                members: 2,
                silent: Vec::new(),
            },
        };
        assert_eq!(check(&[said(0), said(1), end()]), Ok(()));
        assert!(
            check(&[said(0), said(0), end()])
                .unwrap_err()
                .contains("twice")
        );
        assert!(
            check(&[said(0), end(), said(1)])
                .unwrap_err()
                .contains("after")
        );
    }
}
