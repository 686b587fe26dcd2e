//! Makes a machine drop packets.

use super::Machine;

impl Machine {
    /// Drops the `input` or `output` packets that match an nftables expression.
    pub(crate) fn drop_packets(&self, hook: &str, expression: &str) {
        let rules = format!("type filter hook {hook} priority 0; {expression} drop");
        let table = format!("table inet own {{ chain {hook} {{ {rules}; }}; }}");
        self.shell(&format!("nft '{table}'")).ok();
    }

    /// Undoes [`Machine::drop_packets`].
    pub(crate) fn accept_packets(&self) {
        self.shell("nft delete table inet own").ok();
    }
}
