//! Membership changes for event handlers. They are diffs against what the handler last saw, so a handler that lost
//! events still converges.

use muster_config::MemberTransition;
use muster_gossip::{EventKind, Member, MemberEvent, MemberStatus};
use muster_model::{MemberTags, NodeName, visible};
use std::collections::BTreeMap;

/// The members as one handler knows them.
#[derive(Debug, Default)]
pub struct KnownMembers(BTreeMap<NodeName, Member>);

impl KnownMembers {
    /// Applies one event, and returns the transition if there is one.
    pub fn hear(&mut self, event: MemberEvent) -> Option<(MemberTransition, Member)> {
        if event.kind == EventKind::Reaped {
            self.0.remove(event.member.name()).and_then(vanished)
        } else {
            self.see(event.member)
        }
    }

    /// Applies the full member list, sorted by name, and returns the transitions.
    pub fn catch_up(&mut self, members: &[Member]) -> Vec<(MemberTransition, Member)> {
        let gone = self.0.extract_if(.., |name, _| {
            members
                .binary_search_by(|member| member.name().cmp(name))
                .is_err()
        });
        let mut update: Vec<_> = gone.filter_map(|(_, member)| vanished(member)).collect();
        update.extend(members.iter().filter_map(|member| self.see(member.clone())));
        // Transitions of one kind are batched into one handler invocation.
        update.sort_by_key(|(kind, _)| *kind);
        update
    }

    fn see(&mut self, new: Member) -> Option<(MemberTransition, Member)> {
        let kind = match self.0.insert(new.name().clone(), new.clone()) {
            Some(old) if is_present(&old) && is_present(&new) => {
                (old.profile != new.profile).then_some(MemberTransition::Update)
            }
            _ if is_present(&new) => Some(MemberTransition::Join),
            Some(old) if new.status == MemberStatus::Left => {
                (old.status != new.status).then_some(MemberTransition::Leave)
            }
            Some(old) => is_present(&old).then_some(MemberTransition::Failed),
            None => None,
        };
        Some((kind?, new))
    }
}

fn is_present(member: &Member) -> bool {
    matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
}

fn vanished(member: Member) -> Option<(MemberTransition, Member)> {
    is_present(&member).then_some((MemberTransition::Leave, member))
}

/// A member in Serf's handler format: name, address, role and tags, tab-separated. Control characters are escaped, so
/// that no member can forge a line.
pub fn serf_line(member: &Member) -> String {
    let tags = MemberTags::overlaid(member.tags().as_map());
    let pairs: Vec<String> = tags
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let role = tags.get("role").copied().unwrap_or_default();
    format!(
        "{}\t{}\t{}\t{}\n",
        visible(member.name().as_str()),
        member.addr().ip(),
        visible(role),
        visible(&pairs.join(","))
    )
}

#[cfg(test)]
mod tests {
    use super::{KnownMembers, serf_line};
    use muster_gossip::MemberStatus::{self, Alive, Failed, Leaving, Left};
    use muster_gossip::{Doubt, Member, Profile, Tags, Versions};
    use muster_model::NodeName;

    fn member(status: MemberStatus, role: &str) -> Member {
        let tags = Tags::parse(
            [
                ("role".to_owned(), "node".to_owned()),
                ("tag.role".to_owned(), role.to_owned()),
            ]
            .into(),
        )
        .unwrap();
        let profile = Profile {
            name: NodeName::parse("n1").unwrap(),
            addr: ([10, 0, 0, 1], 8301).into(),
            tags,
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status,
            doubt: Doubt::Trusted,
            incarnation: 0,
        }
    }

    #[test]
    fn each_difference_is_told_once() {
        let mut known = KnownMembers::default();
        let mut told = |members: &[Member]| {
            known
                .catch_up(members)
                .iter()
                .map(|(kind, _)| kind.as_str())
                .collect::<String>()
        };
        for (status, role, update) in [
            (Failed, "a", ""),
            (Alive, "a", "member-join"),
            (Alive, "b", "member-update"),
            (Leaving, "b", ""),
            (Failed, "b", "member-failed"),
            (Left, "b", "member-leave"),
            (Alive, "c", "member-join"),
        ] {
            assert_eq!(
                [told(&[member(status, role)]), told(&[member(status, role)])],
                [update, ""]
            );
        }
        assert_eq!(told(&[]), "member-leave");
    }

    #[test]
    fn a_member_is_one_line_whatever_its_tags_are() {
        assert_eq!(
            serf_line(&member(Alive, "a\nb")),
            "n1\t10.0.0.1\ta\\nb\trole=a\\nb\n"
        );
    }
}
