//! Scripted scenarios about an agent's checks, DNS and user events.

mod events;
mod logins;
mod recursors;
mod thresholds;

pub use events::events;
pub use logins::logins;
pub use recursors::recursors;
pub use thresholds::thresholds;

use sim_record::Prng;
use sim_world::runtime::KernelWait;
use std::time::Duration;

fn rng() -> Prng {
    Prng::new(sim_world::with(|w| w.seed), "script", 0)
}

async fn wait(seconds: u64) {
    KernelWait::after(Duration::from_secs(seconds)).await;
}
