//! Safety nets that are configured and do not work: people learn of them before the outage.

use std::net::TcpListener;

use super::{Stage, await_that, exchange_at, read, reserve_port};

/// The evidence of a finding, if the daemon has it open.
fn finding(stage: &Stage, name: &str) -> Option<String> {
    let (_, status) = stage.json(&["status", "--output", "json"]);
    let open = status["clusters"][0]["findings"].as_array()?.iter().find(|one| one["finding"] == name)?;
    open["text"].as_str().map(str::to_owned)
}

#[test]
fn a_safety_net_that_does_not_work_is_shown_until_it_works() {
    let stage = Stage::new();
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(stage.path("key"), key.serialize_pem()).unwrap();
    for (name, until_year) in [("old", 2024), ("new", 2100)] {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        std::fs::write(stage.path(name), params.self_signed(&key).unwrap().pem()).unwrap();
    }
    std::fs::write(stage.path("url"), format!("http://127.0.0.1:{}/uuid", reserve_port())).unwrap();
    let other = TcpListener::bind(defib_harness::reserve_address()).unwrap();
    let (taken, metrics) = (other.local_addr().unwrap(), format!("127.0.0.1:{}", reserve_port()));
    stage.configure(&format!(
        "    kubernetes: {{ ca: new, certificate: new, key: key }}\n    \
         lifeline: {{ listen: {taken}, kubeconfig: {{ file: gone/prod.kubeconfig }} }}\n\
         metrics-listen: {{ address: {metrics}, certificate: old, key: key }}\n\
         notify: [{{ name: alive, to: heartbeat, url-file: url }}]\n"
    ));
    let (_, _, complained) = stage.run(&["check"]);
    for part in ["lifeline of prod: defib could not listen on", "lifeline of prod: cannot write", "old expired at 2024"]
    {
        assert!(complained.contains(part), "{part}: {complained}");
    }

    let _daemon = stage.daemon();
    let nets =
        ["`lifeline.listen` of prod", "`lifeline.kubeconfig` of prod", "`metrics-listen` of", "`notify` of alive"];
    let evidence = || finding(&stage, "safety-net-broken").unwrap_or_default();
    await_that("the finding names all four", || nets.iter().all(|net| evidence().contains(net)));
    assert!(evidence().contains("old expired at 2024"), "{}", evidence());
    let series = "defib_finding{cluster=\"prod\",finding=\"safety-net-broken\",scope=\"cluster\",class=\"risk\"} 1\n";
    assert!(exchange_at(stage.port, "GET /metrics HTTP/1.0\r\n\r\n").contains(series));
    for command in ["status", "explain", "check"] {
        let (_, said, complained) = stage.run(&[command]);
        let said = (said + &complained).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(nets.iter().all(|net| said.contains(net)), "{command}: {said}");
    }
    assert!(stage.run(&["check", "--output", "json"]).1.contains("safety-net-broken"));
    drop(other);
    await_that("the API fallback listens", || !evidence().contains(nets[0]) && evidence().contains(nets[1]));
    assert!(!stage.run(&["check"]).2.contains("not listen"), "the daemon has the address itself");
}

#[test]
fn a_playbook_that_is_listed_in_vain_is_a_finding_from_the_start() {
    let stage = Stage::new();
    let right = read(&stage.path("defib.yaml"));
    std::fs::write(stage.path("defib.yaml"), right.replace("[restart-kubelet]", "[start-kubelet]")).unwrap();
    assert!(stage.run(&["check", "--output", "json"]).1.contains("playbook-not-allowed"));
    let _daemon = stage.daemon();
    let evidence = || finding(&stage, "playbook-not-allowed");
    await_that("the finding opens", || evidence().is_some_and(|text| text.contains("from `arm` to `arm-unproven`")));
    std::fs::write(stage.path("defib.yaml"), right).unwrap();
    assert_eq!(stage.run(&["reload"]).0, 0);
    await_that("the finding closes", || evidence().is_none());
}
