//! Queries reach every member once, responses return directly, and the query ends when all have responded.

use super::net::{Net, addr, machine_among, name, packets, say, start};
use crate::packet::{ProbeMessage, Rumor};
use crate::{
    GossipInput, GossipOutput, Prune, Question, QuestionReply, QuestionResult, QuestionSpec,
    RelayedReply, Scope,
};
use std::sync::Arc;
use std::time::Duration;

fn ask(until: u8, relays: u8) -> QuestionSpec {
    QuestionSpec {
        name: "load".to_owned(),
        payload: b"?"[..].into(),
        scope: Scope::default(),
        patience: None,
        relays,
        until,
    }
}

/// Every member except `mute` responds immediately with its number.
fn answer_all(net: &mut Net, mute: &[usize]) {
    let mut seen = 0;
    for _ in 0..200 {
        while seen < net.outputs.len() {
            let (n, output) = net.outputs[seen].clone();
            seen += 1;
            if let GossipOutput::Asked(question) = output
                && !mute.contains(&n)
            {
                net.input(
                    n,
                    GossipInput::Say {
                        question: question.clone(),
                        word: QuestionReply::Heard,
                    },
                );
                net.input(
                    n,
                    GossipInput::Say {
                        question,
                        word: QuestionReply::Answer(format!("{n}").into_bytes().into()),
                    },
                );
            }
        }
        net.run_for(Duration::from_millis(50));
    }
}

fn finished(net: &Net) -> Vec<QuestionResult> {
    net.outputs
        .iter()
        .filter_map(|(_, output)| {
            if let GossipOutput::Finished { tally, .. } = output {
                Some(tally.clone())
            } else {
                None
            }
        })
        .collect()
}

fn answers(net: &Net) -> Vec<String> {
    let text = net.outputs.iter().filter_map(|(_, output)| match output {
        GossipOutput::Said {
            ticket: 7,
            by,
            word: QuestionReply::Answer(bytes),
        } => Some(format!("{by}={}", String::from_utf8_lossy(bytes))),
        _ => None,
    });
    let mut text: Vec<String> = text.collect();
    text.sort();
    text
}

fn ends_at(net: &Net) -> f64 {
    let line = net
        .trace
        .iter()
        .find(|line| line.contains("has heard all but"))
        .expect("it ended");
    line.trim_start()
        .split(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn a_query_ends_when_everybody_has_answered() {
    let mut net = Net::formed(12);
    net.input(
        5,
        GossipInput::Ask {
            ticket: 7,
            id: 99,
            ask: ask(100, 0),
        },
    );
    answer_all(&mut net, &[]);
    assert_eq!(answers(&net).len(), 12, "{:?}", answers(&net));
    assert_eq!(
        finished(&net),
        [QuestionResult {
            members: 12,
            silent: vec![]
        }]
    );
    assert!(
        ends_at(&net) < 1.5,
        "at {}, though the patience is 6.4 s",
        ends_at(&net)
    );
    let asked = net
        .outputs
        .iter()
        .filter(|(_, output)| matches!(output, GossipOutput::Asked(_)))
        .count();
    assert_eq!(asked, 12, "each once");
}

#[test]
fn who_kept_silent_is_told_when_the_timeout_ends() {
    let mut net = Net::formed(12);
    net.input(
        5,
        GossipInput::Ask {
            ticket: 7,
            id: 99,
            ask: ask(100, 0),
        },
    );
    answer_all(&mut net, &[3]);
    assert_eq!(
        finished(&net),
        [QuestionResult {
            members: 12,
            silent: vec![name(3)]
        }]
    );
    assert!((6.4..6.5).contains(&ends_at(&net)), "at {}", ends_at(&net));
}

#[test]
fn nobody_waits_for_a_member_that_was_forced_to_leave() {
    let mut net = Net::formed(4);
    net.machines.remove(&4);
    let force_leave = GossipInput::ForceLeave {
        name: name(4),
        prune: Prune::Keep,
    };
    net.input(2, force_leave);

    let query = GossipInput::Ask {
        ticket: 7,
        id: 99,
        ask: ask(100, 0),
    };
    net.input(2, query);
    answer_all(&mut net, &[]);

    let result = &finished(&net)[0];
    assert_eq!((result.members, result.silent.len()), (3, 0));
}

#[test]
fn a_share_of_the_members_can_be_enough() {
    let mut net = Net::formed(12);
    net.input(
        5,
        GossipInput::Ask {
            ticket: 7,
            id: 99,
            ask: ask(90, 0),
        },
    );
    answer_all(&mut net, &[3]);
    assert_eq!(finished(&net)[0].silent, [name(3)]);
    assert!(ends_at(&net) < 2.0);
}

#[test]
fn an_answer_that_is_lost_on_its_way_comes_through_others() {
    let mut net = Net::formed(6);
    net.udp_cut.insert((2, 5));
    net.input(
        5,
        GossipInput::Ask {
            ticket: 7,
            id: 99,
            ask: ask(100, 3),
        },
    );
    answer_all(&mut net, &[]);
    assert_eq!(answers(&net).len(), 6, "{:?}", answers(&net));
}

#[test]
fn a_word_is_told_once_however_often_it_comes_and_only_a_members() {
    let mut machine = machine_among(1, &[2, 3]);
    super::net::drain(&mut machine);
    muster_model::Machine::handle(
        &mut machine,
        start(),
        GossipInput::Ask {
            ticket: 7,
            id: 99,
            ask: ask(100, 0),
        },
    );
    super::net::drain(&mut machine);
    let mut hear = |by: usize, word: QuestionReply| {
        let saying = RelayedReply {
            question: 99,
            by: name(by),
            word,
        };
        let text = say(
            &mut machine,
            start(),
            2,
            Some(ProbeMessage::Say(saying)),
            vec![],
        );
        text.iter()
            .filter(|output| matches!(output, GossipOutput::Said { .. }))
            .count()
    };
    let answer = || QuestionReply::Answer(b"1"[..].into());
    assert_eq!(
        [
            hear(2, QuestionReply::Heard),
            hear(2, QuestionReply::Heard),
            hear(2, answer()),
            hear(2, answer()),
            hear(2, QuestionReply::Heard)
        ],
        [1, 0, 1, 0, 0]
    );
    assert_eq!(
        [
            hear(9, answer()),
            hear(3, QuestionReply::Nothing),
            hear(3, answer())
        ],
        [0, 1, 0]
    );
}

#[test]
fn a_word_is_passed_on_to_members_only() {
    let mut machine = machine_among(1, &[2, 3]);
    let saying = || RelayedReply {
        question: 99,
        by: name(2),
        word: QuestionReply::Nothing,
    };
    let passed = |outputs: &[GossipOutput]| {
        packets(outputs)
            .into_iter()
            .map(|(to, packet)| (to, packet.head))
            .collect::<Vec<_>>()
    };
    let pass = |to: usize| {
        Some(ProbeMessage::Pass {
            to: name(to),
            saying: saying(),
        })
    };
    assert_eq!(
        passed(&say(&mut machine, start(), 2, pass(3), vec![])),
        [(addr(3), Some(ProbeMessage::Say(saying())))]
    );
    assert_eq!(passed(&say(&mut machine, start(), 2, pass(8), vec![])), []);
    assert_eq!(machine.stats().refused, 1);
}

#[test]
fn a_query_is_heard_once() {
    let mut machine = machine_among(1, &[2, 3]);
    let (asker, reply_to, scope) = (name(2), addr(2), Scope::default());
    let (name, payload) = ("load".to_owned(), Default::default());
    let question = Arc::new(Question {
        id: 4,
        at: 3,
        asker,
        reply_to,
        name,
        payload,
        scope,
        relays: 0,
        patience: 1000,
    });
    let mut hear = || {
        let outputs = say(
            &mut machine,
            start(),
            3,
            None,
            vec![Rumor::Question(question.clone())],
        );
        outputs
            .iter()
            .filter(|output| matches!(output, GossipOutput::Asked(_)))
            .count()
    };
    assert_eq!((hear(), hear()), (1, 0));
}
