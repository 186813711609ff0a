//! The `node.counters` probe: how long etcd and the API server wait for a CPU, and how many TCP segments they send
//! again, by peer.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use defib_engine::observation::{CounterIncrease, CounterKind, CounterSample, NodeName};
use defib_formats::sanitize::sanitize_server_text;

use crate::counter_deltas::{CounterDeltas, CounterReading};

const NANOSECONDS_PER_MS: u64 = 1_000_000;
const MAX_INCREASES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum CounterKey {
    /// The name and ID of a process. Its counters are the milliseconds that it waited and ran.
    Process(String, String),
    /// The local and the remote end. Its counters are retransmitted segments, sent segments and acknowledged bytes.
    Connection(SocketAddr, SocketAddr),
}

#[derive(Debug, Default)]
pub struct NodeCounterTracker(CounterDeltas<3>);

impl NodeCounterTracker {
    /// Parses the response to `counters`. `nodes` has the address of every node, including this one.
    pub fn advance(
        &mut self,
        output: &str,
        own_address: IpAddr,
        nodes: &[(IpAddr, NodeName)],
        now: Instant,
    ) -> CounterSample {
        let (period, deltas) = self.0.advance(parse_reading(output), now);
        let mut increases = Vec::new();
        let mut by_peer = CounterReading::new();
        for (key, [amount, total, acknowledged]) in deltas.into_entries() {
            match key {
                CounterKey::Process(name, _) => {
                    let total = total.saturating_add(amount);
                    increases.push(CounterIncrease { kind: CounterKind::CpuWait, subject: name, amount, total });
                }
                // A peer that acknowledges nothing is down or cut off, which other probes show.
                CounterKey::Connection(local, peer) if acknowledged > 0 && peer.ip() != local.ip() => {
                    by_peer.add(peer.ip().to_canonical(), [amount, total]);
                }
                CounterKey::Connection(..) => {}
            }
        }
        let mut clients = Vec::new();
        for (address, [amount, total]) in
            by_peer.into_entries().filter(|(peer, _)| *peer != own_address && !peer.is_loopback())
        {
            let node = nodes.iter().find(|(node_address, _)| *node_address == address).map(|(_, name)| name.clone());
            let list = if node.is_some() { &mut increases } else { &mut clients };
            list.push(CounterIncrease {
                kind: CounterKind::Retransmissions,
                subject: node.unwrap_or_default(),
                amount,
                total,
            });
        }
        // Loss towards a few clients is a fault on their side.
        let is_lossy = |client: &&CounterIncrease| client.is_abnormal(period);
        if clients.iter().filter(is_lossy).count() * 2 > clients.len() {
            let sum = |left: CounterIncrease, right: CounterIncrease| CounterIncrease {
                amount: left.amount.saturating_add(right.amount),
                total: left.total.saturating_add(right.total),
                ..left
            };
            increases.extend(clients.iter().filter(is_lossy).cloned().reduce(sum));
        }
        increases.retain(|increase| increase.amount > 0);
        increases.truncate(MAX_INCREASES);
        CounterSample { period, increases, ..CounterSample::default() }
    }
}

/// Each connection is a line `RECV-Q SEND-Q LOCAL PEER`, followed by a line for each counter that is not zero.
fn parse_reading(output: &str) -> CounterReading<CounterKey, 3> {
    let mut reading = CounterReading::new();
    let mut connection = None;
    let number = |text: &str| text.parse::<u64>().unwrap_or(0);
    for line in output.lines() {
        let words = Vec::from_iter(line.trim_start_matches("cpu=").split_whitespace().take(5));
        let values = match (&words[..], line.trim().split_once(':')) {
            ([name, pid, ran, waited], _) if line.starts_with("cpu=") => {
                let key = CounterKey::Process(sanitize_server_text(name), sanitize_server_text(pid));
                reading.add(key, [number(waited) / NANOSECONDS_PER_MS, number(ran) / NANOSECONDS_PER_MS, 0]);
                continue;
            }
            ([_, _, local, peer], _) => {
                connection = local.parse().ok().zip(peer.parse().ok());
                continue;
            }
            (_, Some(("retrans", current_and_total))) => {
                [number(current_and_total.rsplit('/').next().unwrap_or_default()), 0, 0]
            }
            (_, Some(("data_segs_out", count))) => [0, number(count), 0],
            (_, Some(("bytes_acked", count))) => [0, 0, number(count)],
            _ => continue,
        };
        if let Some((local, peer)) = connection {
            reading.add(CounterKey::Connection(local, peer), values);
        }
    }
    reading
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the abnormal increases on 192.0.2.1. Each connection is the last byte of the peer's address, and the
    /// retransmissions and acknowledged bytes per 100 segments.
    fn abnormal_increases(connections: &[(u8, u64, u64)], waited_ms: u64) -> Vec<(String, u64, u64)> {
        let nodes = [1, 2, 3].map(|number| (IpAddr::from([192, 0, 2, number]), format!("cp{number}")));
        let mut tracker = NodeCounterTracker::default();
        let start = Instant::now();
        let [_, sample] = [1, 2].map(|round: u64| {
            let mut output = format!("cpu=etcd 7 {} {}\n", round * 500_000_000, round * waited_ms * 1_000_000);
            for (peer, retransmitted, acknowledged) in connections {
                output += &format!(
                    "0 0 [::ffff:192.0.2.1]:2380 [::ffff:192.0.2.{peer}]:4000\n\
                     bytes_acked:{}\ndata_segs_out:{}\n retrans:0/{}\n",
                    round * acknowledged,
                    round * 100,
                    round * retransmitted
                );
            }
            tracker.advance(&output, nodes[0].0, &nodes, start + Duration::from_secs(round * 10))
        });
        let abnormal = sample.increases.into_iter().filter(|increase| increase.is_abnormal(sample.period));
        abnormal.map(|increase| (increase.subject, increase.amount, increase.total)).collect()
    }

    #[test]
    fn names_lossy_peers_and_starved_processes() {
        assert_eq!(abnormal_increases(&[(2, 30, 900), (3, 1, 900)], 100), [("cp2".to_owned(), 30, 100)]);
        assert_eq!(abnormal_increases(&[(8, 30, 900), (9, 10, 900)], 100), [(String::new(), 40, 200)]);
        assert_eq!(abnormal_increases(&[], 9_500), [("etcd".to_owned(), 9_500, 10_000)]);
    }

    #[test]
    fn dead_peer_and_one_bad_client_are_not_packet_loss() {
        assert_eq!(abnormal_increases(&[(2, 100, 0), (8, 30, 900), (9, 0, 900)], 100), []);
    }
}
