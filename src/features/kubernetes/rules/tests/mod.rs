//! Tests of the machine between a scripted API server and a catalog in memory.

mod laws;
mod mapping;
mod safety;
mod world;
