//! The changes of users, permissions and trusted keys.

mod restricted;
mod rights;
mod rights_upgrade;
mod trust;
mod users;
