//! Gives the tests of a sans-IO crate the dependency features of the whole workspace. See `scripts/unify-features`.
