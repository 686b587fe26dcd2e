//! Faults that stacks must survive. `tests/e2e/faults.md` lists the scenarios whose names begin with `f` and a
//! number, which orders them there. Their comments say what happens and what must hold.

mod clients;
mod confinement;
mod containers;
pub(crate) mod disk;
mod engines;
mod full_disk;
mod git_servers;
mod images;
mod kills;
mod names;
mod networks;
mod page;
mod people;
mod reach;
mod reboot;
mod registries;
mod secrets;
mod syncs;
