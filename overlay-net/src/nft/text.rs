//! Prints tables and elements in the syntax of `nft`, so that tests can compare them with text.

use std::fmt;

use super::data::{Datum, Element, Value};
use super::rule::{Family, Field};
use super::table::{Gives, Hook, Table};

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "table {} {} {{", self.family, self.name)?;
        for set in &self.sets {
            let key: Vec<_> = set.key.iter().map(|field| field.type_name()).collect();
            let (kind, gives) = match set.gives {
                Gives::Nothing => ("set", ""),
                Gives::Verdict => ("map", " : verdict"),
                Gives::Mark => ("map", " : mark"),
                Gives::Address(Family::V6) => ("map", " : ipv6_addr"),
                Gives::Address(_) => ("map", " : ipv4_addr"),
                Gives::AddressAndPort(Family::V6) => ("map", " : ipv6_addr . inet_service"),
                Gives::AddressAndPort(_) => ("map", " : ipv4_addr . inet_service"),
            };
            writeln!(
                f,
                "  {kind} {} {{ type {}{gives}; }}",
                set.name,
                key.join(" . ")
            )?;
        }
        for chain in &self.chains {
            writeln!(f, "  chain {} {{", chain.name)?;
            if let Some((kind, hook, priority)) = chain.hook {
                writeln!(
                    f,
                    "    type {kind} hook {hook} priority {priority}; policy accept;"
                )?;
            }
            for rule in &chain.rules {
                writeln!(f, "    {rule}")?;
            }
            writeln!(f, "  }}")?;
        }
        f.write_str("}\n")
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Hook::Prerouting => "prerouting",
            Hook::Input => "input",
            Hook::Forward => "forward",
            Hook::Output => "output",
            Hook::Postrouting => "postrouting",
        })
    }
}

impl Field {
    /// Returns the name of the field's type.
    fn type_name(self) -> &'static str {
        match self {
            Field::Iifname | Field::Oifname => "ifname",
            Field::NfProto => "nf_proto",
            Field::L4Proto => "inet_proto",
            Field::DestPort => "inet_service",
            Field::Saddr4 | Field::Daddr4 | Field::OriginalDaddr4 | Field::ArpSenderIp => {
                "ipv4_addr"
            }
            Field::Saddr6 | Field::Daddr6 | Field::OriginalDaddr6 | Field::NeighborTarget => {
                "ipv6_addr"
            }
            Field::EtherSource | Field::ArpSenderMac => "ether_addr",
            Field::Random(_) => "mark",
        }
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {{ {}", self.set, join(&self.key))?;
        match &self.value {
            Value::None => {}
            Value::Goto(chain) => write!(f, " : goto {chain}")?,
            Value::Data(data) => write!(f, " : {}", join(data))?,
        }
        f.write_str(" }")
    }
}

fn join(data: &[Datum]) -> String {
    data.iter()
        .map(Datum::to_string)
        .collect::<Vec<_>>()
        .join(" . ")
}

impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Datum::Ifname(name) => write!(f, "\"{name}\""),
            Datum::V4(ip) => ip.fmt(f),
            Datum::V6(ip) => ip.fmt(f),
            Datum::Mac(mac) => write_mac(f, mac),
            Datum::NfProto(number) if *number == Family::V4.number() => f.write_str("ipv4"),
            Datum::NfProto(_) => f.write_str("ipv6"),
            Datum::Proto(protocol) => protocol.fmt(f),
            Datum::Port(port) => port.fmt(f),
            Datum::Number(slot) => slot.fmt(f),
        }
    }
}

fn write_mac(f: &mut fmt::Formatter<'_>, mac: &[u8; 6]) -> fmt::Result {
    for (index, byte) in mac.iter().enumerate() {
        let separator = if index == 0 { "" } else { ":" };
        write!(f, "{separator}{byte:02x}")?;
    }
    Ok(())
}
