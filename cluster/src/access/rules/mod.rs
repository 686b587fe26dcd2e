//! The changes of users, permissions and trusted keys.

mod adopt;
mod restricted;
mod rights;
mod trust;
mod users;
