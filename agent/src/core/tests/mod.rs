//! Tests of the core: its inputs, and its outputs as text.

mod adoption;
mod bench;
mod database;
mod dying;
mod health;
mod hooks;
mod join;
mod life;
mod names;
mod overlay;
mod restart;
mod shutdown;
mod stacks;
mod stop;
mod translate;
