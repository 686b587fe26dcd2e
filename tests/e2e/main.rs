//! End-to-end scenarios. Each has its own machine and uses only the `orc` program. It checks
//! containers, sockets, packets and files, and messages only where they matter.

#[macro_use]
extern crate skip;

mod addresses;
mod attributes;
mod building;
mod cluster;
mod commands;
mod confinement;
mod data;
mod dependencies;
mod devices;
mod docker;
mod drivers;
mod engine;
mod errors;
mod failed_updates;
mod files;
mod firewalls;
mod git;
mod health;
mod hello;
mod history;
mod inherited;
mod inspect;
mod lifecycle;
mod limits;
mod logging;
mod mounts;
mod names;
mod networks;
mod output;
mod outside;
mod placement;
mod ports;
mod pre_start;
mod programs;
mod providers;
mod pulling;
mod pushing;
mod replacement;
mod resources;
mod restart;
mod rootless;
mod run;
mod secrets;
mod sharing;
mod stacks;
mod storage;
mod support;
mod survive;
mod up;
mod updates;
mod upgrade;
mod waiting;
mod watching;
