//! Changes this agent's member tags at run time.

use crate::access_control::with_acl_tags;
use crate::cluster_mark::with_cluster_tags;
use crate::handle::Agent;
use muster_agent::cluster::identity::ROOT_TAG;
use muster_config::{AclSettings, Config};
use muster_model::{MemberTags, TagEdit};
use muster_runtime::Runtime;

/// The member tags set by the operator.
pub(crate) struct MemberTagState {
    /// From the last configuration load.
    configured: MemberTags,
    /// With the edits made since.
    pub current: MemberTags,
}

impl MemberTagState {
    pub fn new(configured: &MemberTags) -> MemberTagState {
        MemberTagState {
            configured: configured.clone(),
            current: configured.clone(),
        }
    }
}

impl<R: Runtime> Agent<R> {
    /// Applies the edit atomically and returns the resulting tags.
    pub(crate) async fn apply_tag_edit(&self, edit: TagEdit) -> Result<MemberTags, String> {
        let agent = self.clone();
        // Spawned, so that the agent and its pools agree even if the client disconnects.
        let edited = R::spawn(async move {
            let mut state = agent.0.member_tags.lock().await;
            state.current = state.current.edited(edit)?;
            agent.announce_tags(&state.current).await;
            Ok(state.current.clone())
        });
        edited.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Edits survive a reload that does not change the configured tags. The tags are always announced, because one of
    /// them says whether ACLs are enabled.
    pub(crate) async fn reload_tags(&self, configured: &MemberTags) {
        let mut state = self.0.member_tags.lock().await;
        if state.configured != *configured {
            *state = MemberTagState::new(configured);
        }
        self.announce_tags(&state.current).await;
    }

    /// Tells the leader of a CA rotation which root this agent uses.
    pub(crate) async fn announce_root(&self) {
        let state = self.0.member_tags.lock().await;
        if self.lan().local().tag(ROOT_TAG) != self.root_in_use().as_deref() {
            self.announce_tags(&state.current).await;
        }
    }

    /// Tells the pool this agent's present tags, such as its cluster and epoch.
    pub(super) async fn announce_cluster(&self) {
        let state = self.0.member_tags.lock().await;
        self.announce_tags(&state.current).await;
    }

    fn root_in_use(&self) -> Option<String> {
        self.0.identity.as_ref()?.root_in_use()
    }

    pub(super) async fn announce_tags(&self, member_tags: &MemberTags) {
        let acl = AclSettings::clone(&self.router().access().settings());
        let mut config = Config {
            acl,
            member_tags: member_tags.clone(),
            ..self.config().clone()
        };
        config.identity.root_in_use = self.root_in_use();
        let tags = Agent::<R>::tags(&config, self.node_id());
        let cluster = self.guard().cluster().id;
        let of_lan = with_cluster_tags(tags.clone(), &config, cluster, &self.history());
        let of_lan = with_acl_tags(of_lan, &config, self.acl_announcement());
        self.lan().set_tags(self.with_restore_tag(&of_lan)).await;
        self.learn_acl_mode();

        if let Some(wan) = self.wan() {
            wan.set_tags(self.wan_tags(&tags)).await;
        }
    }
}
