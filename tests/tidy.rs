//! Enforces the project's rules: layering, banned calls, sizes and names. `ARCHITECTURE.md` gives the reasons.

#[path = "tidy/mod.rs"]
mod tidy;
