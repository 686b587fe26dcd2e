//! Tests of machines that join and leave.

mod brought;
mod joining;
mod problems;
