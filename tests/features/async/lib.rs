//! Gives the tests of an async crate the dependency features of the whole workspace. See `scripts/unify-features`.
