//! The statements that send a packet elsewhere, and the conditions that only they need.

use std::net::{IpAddr, SocketAddr};

use super::{
    Base, CMP_EQ, FIRST_REGISTER, META_L4PROTO, compare, expression, load, load_all, lookup, meta,
};
use crate::link::requests::octets;
use crate::netlink::Message;
use crate::nft::container::{DNS_ADDRESS, End, Rewrite};
use crate::nft::data::protocol_number;
use crate::nft::rule::{Family, Field};
use crate::spec::Protocol;

pub(super) fn is_address(m: &mut Message, end: End, address: IpAddr) {
    let field = match (end, address.is_ipv4()) {
        (End::Source, true) => Field::Saddr4,
        (End::Source, false) => Field::Saddr6,
        (End::Destination, true) => Field::Daddr4,
        (End::Destination, false) => Field::Daddr6,
    };
    load(m, field, FIRST_REGISTER);
    compare(m, CMP_EQ, &octets(address));
}

pub(super) fn to_port(m: &mut Message, port: u16) {
    load(m, Field::DestPort, FIRST_REGISTER);
    compare(m, CMP_EQ, &port.to_be_bytes());
}

pub(super) fn dnat(m: &mut Message, family: Family, fields: &[Field], map: &str, port: bool) {
    load_all(m, fields);
    lookup(m, map, Some(FIRST_REGISTER));
    translate(m, family, port);
}

pub(super) fn dnat_to(m: &mut Message, to: SocketAddr) {
    let family = if to.is_ipv4() { Family::V4 } else { Family::V6 };
    immediate(m, FIRST_REGISTER, &octets(to.ip()));
    immediate(m, port_register(family), &to.port().to_be_bytes());
    translate(m, family, to.port() != 0);
}

fn port_register(family: Family) -> u32 {
    FIRST_REGISTER + if family == Family::V6 { 4 } else { 1 }
}

/// Replaces the destination with the one in the registers.
fn translate(m: &mut Message, family: Family, port: bool) {
    // NFTA_NAT_TYPE = destination, NFTA_NAT_FAMILY, NFTA_NAT_REG_ADDR_MIN, NFTA_NAT_REG_PROTO_MIN
    expression(m, "nat", |m| {
        m.attr_be32(1, 1)
            .attr_be32(2, family.number().into())
            .attr_be32(3, FIRST_REGISTER);
        if port {
            m.attr_be32(5, port_register(family));
        }
    });
}

pub(super) fn intercept(m: &mut Message, port: u16) {
    immediate(m, FIRST_REGISTER, &port.to_be_bytes());
    // NFTA_TPROXY_FAMILY = both, NFTA_TPROXY_REG_PORT
    expression(m, "tproxy", |m| {
        m.attr_be32(1, 0).attr_be32(3, FIRST_REGISTER);
    });
}

fn immediate(m: &mut Message, register: u32, value: &[u8]) {
    // NFTA_IMMEDIATE_DREG, NFTA_IMMEDIATE_DATA
    expression(m, "immediate", |m| {
        m.attr_be32(1, register).nest(2, |m| {
            m.attr(1, value);
        });
    });
}

pub(super) fn rewrite(m: &mut Message, change: &Rewrite) {
    let port_offset = if change.end == End::Source { 0 } else { 2 };
    is_address(m, change.end, DNS_ADDRESS.into());
    meta(m, META_L4PROTO, FIRST_REGISTER);
    compare(m, CMP_EQ, &[protocol_number(change.protocol)]);
    super::payload(m, Base::Transport, port_offset, 2, FIRST_REGISTER);
    compare(m, CMP_EQ, &change.from.to_be_bytes());
    expression(m, "notrack", |_| {});
    immediate(m, FIRST_REGISTER, &change.to.to_be_bytes());
    let checksum_offset = match change.protocol {
        Protocol::Tcp => 16,
        Protocol::Udp => 6,
    };
    // NFTA_PAYLOAD_BASE, _OFFSET, _LEN, _SREG, _CSUM_TYPE = internet checksum, _CSUM_OFFSET
    expression(m, "payload", |m| {
        m.attr_be32(2, Base::Transport as u32)
            .attr_be32(3, port_offset)
            .attr_be32(4, 2);
        m.attr_be32(5, FIRST_REGISTER)
            .attr_be32(6, 1)
            .attr_be32(7, checksum_offset);
    });
}
