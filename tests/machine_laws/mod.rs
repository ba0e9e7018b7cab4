//! The specimens of the machines that the crate `muster` exports. The others are beside their unit tests.

mod antientropy;
mod broken;
mod containers;
mod expiry;
mod gossip;
mod health;
mod retry;
mod views;

use test_laws::obeys;

#[test]
fn a_sound_machine_obeys() {
    obeys(&retry::Sound);
}

#[test]
fn gossip_obeys() {
    obeys(&gossip::OfGossip);
}

#[test]
fn views_obey() {
    obeys(&views::OfViews);
}

#[test]
fn the_checks_of_an_agent_obey() {
    obeys(&health::OfHealth);
}

#[test]
fn a_leaders_watch_obeys() {
    obeys(&expiry::OfExpiry);
}

#[test]
fn anti_entropy_obeys() {
    obeys(&antientropy::OfAntiEntropy);
}

#[test]
fn the_registrar_of_containers_obeys() {
    obeys(&containers::OfRegistrar);
}
