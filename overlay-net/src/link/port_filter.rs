//! Lets a container send frames only from its own addresses, on a kernel without nftables for bridges. Each port gets a program of
//! classic BPF, which traffic control runs.
//!
//! Unlike the table for bridges, this filter lets no container use further addresses as a router.

use std::collections::BTreeSet;

use super::Links;
use super::requests::{CREATE_OR_REPLACE, Requests};
use crate::Result;
use crate::netlink::{ACK, CREATE, Message, REQUEST};
use crate::nft::names::{V4, V6};
use crate::nft::{Datum, Element};

/// `TC_ACT_OK` and `TC_ACT_SHOT`.
const ACCEPT: u32 = 0;
const DROP: u32 = 2;

/// Instructions, see filter.h: loads of four, two and one bytes, of the frame's length, a comparison, and the end.
const LOADS: [(usize, u16); 3] = [(4, 0x20), (2, 0x28), (1, 0x30)];
const LOAD_LENGTH: u16 = 0x80;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// `SKF_AD_OFF + SKF_AD_VLAN_TAG_PRESENT`. The kernel has removed a tag from the frame before the program runs.
const HAS_VLAN_TAG: u32 = 0xffff_f030;

/// Positions in a frame.
const SOURCE_MAC: u32 = 6;
const ETHERTYPE: u32 = 12;
const ARP_SENDER: u32 = 22;
const SOURCE4: u32 = 26;
const NEXT_HEADER: u32 = 20;
const SOURCE6: u32 = 22;
const PAYLOAD6: u32 = 54;
const NEIGHBOR_TARGET: u32 = 62;

const IPV6: [u8; 2] = [0x86, 0xdd];
const ICMP6: u8 = 58;
/// Extension headers, behind which a neighbour message could hide.
const EXTENSIONS: [u8; 5] = [0, 43, 44, 51, 60];

/// An instruction that loads a value, its argument, and the expected value.
type Check = (u16, u32, u32);

impl Links {
    /// Replaces the filter of a port. `elements` are those that one endpoint would have in the table for bridges.
    pub(crate) fn filter_port(&mut self, elements: &BTreeSet<Element>) -> Result<()> {
        let Some(Datum::Ifname(port)) = elements.first().and_then(|own| own.key.first()) else {
            return Ok(());
        };
        let (index, program) = (self.get(port)?.index, program(elements));
        // `struct tcmsg`.
        let body = |handle: u32, parent: u32, info: u32| {
            [0, index, handle, parent, info]
                .map(u32::to_ne_bytes)
                .concat()
        };
        // RTM_NEWQDISC at TC_H_CLSACT.
        let queue = body(0xffff_0000, 0xffff_fff1, 0);
        let mut queue = Message::new(36, REQUEST | ACK | CREATE, &queue);
        queue.attr_str(1, "clsact");
        // RTM_NEWTFILTER at its ingress, with priority 1, for ETH_P_ALL.
        let filter = body(1, 0xffff_fff2, 1 << 16 | u32::from(3_u16.to_be()));
        let mut filter = Message::new(44, REQUEST | ACK | CREATE_OR_REPLACE, &filter);
        filter.attr_str(1, "bpf").nest(2, |options| {
            // TCA_BPF_OPS_LEN, TCA_BPF_OPS, and the flag that makes the program's result the verdict.
            let count = u16::try_from(program.len() / 8).unwrap_or(u16::MAX);
            (options.attr(4, &count.to_ne_bytes()).attr(5, &program)).attr_u32(8, 1);
        });
        self.apply(Requests {
            messages: vec![queue, filter],
            purposes: vec![
                format!("add the queue of port {port}"),
                format!("filter the frames of port {port}"),
            ],
        })
    }
}

/// Returns the rules for a port, of which the first that matches counts.
fn rules(elements: &BTreeSet<Element>) -> Vec<(Vec<Check>, u32)> {
    let from =
        |set: &'static str, ethertype: [u8; 2], positions: fn(&[u8], &[u8]) -> Vec<Check>| {
            let own = elements.iter().filter(move |element| element.set == set);
            own.filter_map(move |element| {
                let [_, Datum::Mac(mac), ip] = &element.key[..] else {
                    return None;
                };
                let mut address = Vec::new();
                ip.write(&mut address);
                let frame = [bytes(ETHERTYPE, &ethertype), bytes(SOURCE_MAC, mac)];
                Some([frame.concat(), positions(mac, &address)].concat())
            })
        };
    let source6: fn(&[u8], &[u8]) -> Vec<Check> = |_, ip| bytes(SOURCE6, ip);
    let icmp = |kind: u8| [bytes(NEXT_HEADER, &[ICMP6]), bytes(PAYLOAD6, &[kind])].concat();
    let ipv6 = |checks: Vec<Check>| ([bytes(ETHERTYPE, &IPV6), checks].concat(), DROP);

    // A load past the end would accept the frame. Other short frames are invalid anyway.
    let empty = [
        vec![(LOAD_LENGTH, 0, PAYLOAD6)],
        bytes(NEXT_HEADER, &[ICMP6]),
    ];
    let mut all = vec![
        (vec![(LOADS[0].1, HAS_VLAN_TAG, 1)], DROP),
        ipv6(empty.concat()),
    ];
    let ipv4 = from(V4.allowed_sources, [8, 0], |_, ip| bytes(SOURCE4, ip));
    let arp = from(V4.link, [8, 6], |mac, ip| {
        bytes(ARP_SENDER, &[mac, ip].concat())
    });
    let solicitations = from(V6.link, IPV6, source6).map(|source| [source, icmp(135)].concat());
    let advertisements =
        from(V6.link, IPV6, source6).zip(from(V6.link, IPV6, |_, ip| bytes(NEIGHBOR_TARGET, ip)));
    let discovery = solicitations
        .chain(advertisements.map(|(source, target)| [source, icmp(136), target].concat()));
    all.extend(
        ipv4.chain(arp)
            .chain(discovery)
            .map(|checks| (checks, ACCEPT)),
    );
    all.extend((133..=137).map(|kind| ipv6(icmp(kind))));
    // Such messages count only with a hop limit of 255.
    all.extend(EXTENSIONS.map(|header| ipv6(bytes(NEXT_HEADER, &[header, 255]))));
    all.extend(from(V6.allowed_sources, IPV6, source6).map(|checks| (checks, ACCEPT)));
    all.push((Vec::new(), DROP));
    all
}

/// Returns the checks for these bytes at a position.
fn bytes(mut at: u32, mut expected: &[u8]) -> Vec<Check> {
    let mut checks = Vec::new();
    while let Some((size, load)) = LOADS.iter().find(|(size, _)| *size <= expected.len()) {
        let (part, rest) = expected.split_at(*size);
        let value = part.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte));
        checks.push((*load, at, value));
        (at, expected) = (at + *size as u32, rest);
    }
    checks
}

/// Returns an array of `struct sock_filter`. A check that fails jumps to the next rule.
fn program(elements: &BTreeSet<Element>) -> Vec<u8> {
    let mut program = Vec::new();
    let mut add = |code: u16, skipped: usize, value: u32| {
        program.extend(code.to_ne_bytes());
        program.extend([0, skipped as u8]);
        program.extend(value.to_ne_bytes());
    };
    for (checks, verdict) in rules(elements) {
        for (index, (load, argument, expected)) in checks.iter().enumerate() {
            add(*load, 0, *argument);
            add(JUMP_IF_EQUAL, 2 * (checks.len() - index) - 1, *expected);
        }
        add(RETURN, 0, verdict);
    }
    program
}
