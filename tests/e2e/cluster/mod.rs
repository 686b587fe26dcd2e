//! Scenarios with several nodes: one stack on a cluster, joining and leaving, and nodes that fail.

mod attacks;
mod certificates;
mod clients;
mod commands;
mod disasters;
mod encryption;
mod examples;
mod failures;
mod first_stack;
mod host_network;
mod hosts;
mod images;
mod joining;
mod leaving;
mod links;
mod managers;
mod moves;
mod outages;
mod refusals;
mod renewal;
mod returning;
mod run;
mod swarm;
mod troubles;
mod volumes;
mod waiting;
