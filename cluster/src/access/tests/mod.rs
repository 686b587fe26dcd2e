//! Tests of users, permissions and the audit log.

mod audit;
mod names;
mod readers;
mod restricted;
mod rights;
mod users;
