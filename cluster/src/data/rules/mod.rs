//! The changes of volumes, and the checks that keep services with their data.

mod check;
mod homes;
mod left_places;
mod renamed_server;
mod trash;
mod volume;
mod volume_ids;
mod volume_move;
mod writers;
