//! Tests of reports, decisions and requests for single replicas.

mod replica;
mod report;
