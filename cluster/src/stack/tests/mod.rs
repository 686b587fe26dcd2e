//! Requests of users, and the messages of refusals.

mod any_order;
mod requests;
