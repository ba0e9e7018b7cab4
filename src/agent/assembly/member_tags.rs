//! Changing this agent's tags while it runs.

use crate::agent::assembly::handle::Agent;
use crate::config::{AclSettings, Config};
use crate::model::{MemberTags, TagEdit};
use crate::runtime::Runtime;

/// The operator's tags of this agent.
pub(crate) struct MemberTagState {
    /// As the configuration had them when it was last read.
    configured: MemberTags,
    /// With the edits since.
    pub current: MemberTags,
}

impl MemberTagState {
    pub fn new(configured: &MemberTags) -> MemberTagState {
        MemberTagState { configured: configured.clone(), current: configured.clone() }
    }
}

impl<R: Runtime> Agent<R> {
    /// Makes the whole edit or nothing of it, and answers with the tags as they are then.
    pub(crate) async fn apply_tag_edit(&self, edit: TagEdit) -> Result<MemberTags, String> {
        let agent = self.clone();
        // In a task of its own: the agent and its pools must agree, also if the client goes away.
        let edited = R::spawn(async move {
            let mut state = agent.0.member_tags.lock().await;
            state.current = state.current.edited(edit)?;
            agent.announce_tags(&state.current).await;
            Ok(state.current.clone())
        });
        edited.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Edits outlive a reload that is about something else. The tags are announced in any case, because one of them
    /// says whether ACLs are on.
    pub(crate) async fn reload_tags(&self, configured: &MemberTags) {
        let mut state = self.0.member_tags.lock().await;
        if state.configured != *configured {
            *state = MemberTagState::new(configured);
        }
        self.announce_tags(&state.current).await;
    }

    async fn announce_tags(&self, member_tags: &MemberTags) {
        let acl = AclSettings::clone(&self.router().access().settings());
        let tags = Agent::<R>::tags(&Config { acl, member_tags: member_tags.clone(), ..self.config().clone() }, self.node_id());
        self.lan().set_tags(tags.clone()).await;
        if let Some(wan) = self.wan() {
            wan.set_tags(self.wan_tags(&tags)).await;
        }
    }
}
