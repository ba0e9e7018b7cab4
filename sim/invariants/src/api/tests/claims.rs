//! The laws about what a response claims.

use super::{NONE, Story, entry, written_twice};
use crate::api::ApiResponse;
use serde_json::json;
use sim_record::{Fault, FaultTarget, HostId};
use std::sync::Arc;

impl Story {
    /// Changes the status and the headers of the last response.
    fn claiming(mut self, status: u16, claims: &[(&'static str, &str)]) -> Story {
        let call = self.calls.last_mut().unwrap();
        let claims = claims
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));

        call.response = Some(Arc::new(ApiResponse {
            status,
            claims: claims.collect(),
            ..ApiResponse::clone(call.response.as_ref().unwrap())
        }));
        self
    }
}

#[test]
fn a_write_whose_response_denies_an_effect_is_not_in_the_log() {
    let failing_as = |error, outcome| {
        let frozen = Fault::Freeze(FaultTarget::At(HostId(1)));
        let story = written_twice()
            .with_fault(frozen, 3)
            .write("PUT kv/b", json!(3));

        let claims = [("x-muster-error", error), ("x-muster-outcome", outcome)];
        story.claiming(500, &claims).violated()
    };

    assert_eq!(failing_as("unknown-outcome", "unknown"), NONE);
    assert_eq!(failing_as("unavailable", "no-effect"), ["Q14"]);
    assert_eq!(failing_as("unavailable", "unknown"), ["Q15"]);
}

#[test]
fn a_read_names_no_weaker_mode_than_its_request() {
    let served_as = |mode| {
        let story = written_twice().read("kv/a?consistent", 200, 2, entry("Mg==", 2));
        let claims = [
            ("x-muster-consistency", mode),
            ("x-consul-effective-consistency", mode),
        ];
        story.claiming(200, &claims).violated()
    };

    assert_eq!(served_as("consistent"), NONE);
    assert_eq!(served_as("leader"), ["Q15"]);
    assert_eq!(served_as("stale"), ["Q15"]);
}
