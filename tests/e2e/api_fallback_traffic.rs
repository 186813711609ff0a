//! Sends traffic like that of `kubectl` and controllers, through the API fallback and directly. Both give the same
//! responses and every event, and no connection breaks.
//!
//! The *API fallback* is defib's proxy to the ready API servers; its metrics call it `lifeline`. A *watch marker* is a
//! numbered object whose creation every watch must report.

use std::net::SocketAddr;
use std::time::Duration;

use defib_lab::LabNode;
use defib_lab::layout::API_FALLBACK_ADDRESS;
use defib_lab::traffic::{ListWatchClientPool, POOL_CONNECTION_COUNT, TrafficFixture};

use crate::daemon::http_get;
use crate::support::{E2eContext, wait_until};

/// The time for the daemon to learn which API servers are ready.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often the clients list all objects on each route: through the fallback, and directly.
const PASSES_PER_ROUTE: usize = 2;

pub(crate) fn works_through_api_fallback(e2e: &E2eContext) {
    let config = e2e.write_config("traffic", &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the cluster is healthy", TIMEOUT, || e2e.run_defib(&config, &["status"]).status.code() == Some(0));
    e2e.run_on_defib_host(async || {
        let fixtures = TrafficFixture::create(e2e.lab.layout(), LabNode::Cp1.api_server_address()).await.unwrap();
        let mut client_groups = Vec::new();
        let mut event_number = 0;
        for address in [SocketAddr::from(API_FALLBACK_ADDRESS), LabNode::Cp1.api_server_address()] {
            // An API server closes a connection that is idle for 90 s, so no client connects before its turn.
            let mut clients = ListWatchClientPool::connect(&fixtures, address).await.unwrap();
            if address == SocketAddr::from(API_FALLBACK_ADDRESS) {
                let (_, metrics) = http_get("http://127.0.0.1:9870/metrics").await.unwrap();
                let open_connections_line =
                    metrics.lines().find(|line| line.starts_with("defib_lifeline_connections{")).unwrap();
                assert!(
                    open_connections_line.ends_with(&format!(" {POOL_CONNECTION_COUNT}")),
                    "{open_connections_line}"
                );
            }
            for _ in 0..PASSES_PER_ROUTE {
                // The event is sent while the list responses saturate the route.
                event_number += 1;
                let (emitted, listed) = tokio::join!(
                    fixtures.create_watch_marker_object(event_number),
                    clients.list_on_all_connections(&fixtures)
                );
                emitted.unwrap();
                let stats = listed.unwrap();
                assert_eq!((stats.response_count, stats.wrong_response_count), (POOL_CONNECTION_COUNT, 0), "{stats:?}");
                assert!(stats.body_bytes > 200_000_000, "{stats:?}");
            }
            client_groups.push(clients);
        }
        for clients in &client_groups {
            clients.wait_for_watch_marker(event_number).await.unwrap();
            assert_eq!(clients.broken_watch_count(), 0);
        }
        fixtures.delete_all().await.unwrap();
    });
    assert!(daemon.terminate().success());
}
