//! Faults that stacks must survive. The name of each scenario begins with the number of its fault.
//! Its comment says what happens and what must hold; `docs/what-we-survive.md` is generated from
//! both.

mod clients;
mod confinement;
mod containers;
pub(crate) mod disk;
mod engines;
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
