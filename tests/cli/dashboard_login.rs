//! Login links and sessions of the dashboard.

use std::io::{Read, Write};

use crate::{CliTestEnv, send_raw_http};

#[test]
fn dashboard_is_public_but_commands_need_a_login_link() {
    let env = CliTestEnv::new();
    let daemon = env.start_daemon();
    let host = format!("127.0.0.1:{}", env.daemon_port);
    let get = |path: &str, cookie: &str| {
        send_raw_http(
            &env,
            &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"),
        )
    };
    let post = |body: &str, cookie: &str| {
        let length = body.len();
        send_raw_http(
            &env,
            &format!(
                "POST /clusters/prod/pause HTTP/1.1\r\nHost: {host}\r\nOrigin: http://{host}\r\nCookie: {cookie}\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            ),
        )
    };
    let page = get("/clusters/prod", "");
    assert!(page.contains("Events") && !page.contains("<form") && !page.contains("name=\"token\""), "{page}");
    assert!(post("reason=x&for=1h&number=1&token=", "").starts_with("HTTP/1.1 403"));
    let style = page.split("href=\"/assets/page.").nth(1).unwrap().split('"').next().unwrap();
    assert!(
        get(&format!("/assets/page.{style}"), "").contains("immutable") && page.contains("cache-control: no-store")
    );

    let (code, link, stderr) = env.run_defib(&["dashboard"]);
    assert_eq!(code, 0, "{stderr}");
    let path = link.trim().strip_prefix(&format!("http://{host}")).unwrap();
    let login_response = get(path, "");
    let cookie =
        login_response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap().split(';').next().unwrap();
    assert!(get(path, "").starts_with("HTTP/1.1 403"), "a link works only once");
    let page = get("/clusters/prod", cookie);
    let token = page.split("name=\"token\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(
        post(&format!("reason=x&for=1h&number=1&token={token}"), "").starts_with("HTTP/1.1 403"),
        "the token alone"
    );
    assert!(post("reason=x&for=1h&number=1&token=0", cookie).starts_with("HTTP/1.1 403"), "the cookie alone");
    let is_compressed = |cookie: &str| {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", env.daemon_port)).unwrap();
        let headers = "Accept-Encoding: gzip\r\nConnection: close";
        write!(stream, "GET /clusters/prod HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\n{headers}\r\n\r\n").unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).contains("content-encoding: gzip")
    };
    assert!(!is_compressed(cookie), "the compressed length would leak the token");
    assert_eq!(env.pauses_from_status().len(), 0);
    assert!(post(&format!("reason=x&for=1h&number=1&token={token}"), cookie).starts_with("HTTP/1.1 303"));
    let paused_by = env.pauses_from_status()[0]["by"].as_str().unwrap().to_owned();
    assert!(paused_by.ends_with(" on the dashboard"), "{paused_by}");
    drop(daemon);
}

#[test]
fn long_dashboard_session_outlasts_a_restart_until_it_is_revoked() {
    let env = CliTestEnv::new();
    let host = format!("127.0.0.1:{}", env.daemon_port);
    let get = |path: &str, cookie: &str| {
        send_raw_http(
            &env,
            &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"),
        )
    };
    let daemon = env.start_daemon();
    assert_eq!(env.exit_code_of(&["dashboard", "--for", "31d"]), 3);
    let cookies = [&["dashboard", "--for", "30d"][..], &["dashboard"]].map(|arguments| {
        let response = get(env.stdout_of(arguments).trim().split_once(&host).unwrap().1, "");
        response.split_once("set-cookie: ").unwrap().1.split(';').next().unwrap().to_owned()
    });
    let logged_in = || cookies.each_ref().map(|cookie| get("/clusters/prod", cookie).contains("name=\"token\""));
    assert_eq!(logged_in(), [true, true]);
    drop(daemon);
    let _daemon = env.start_daemon();
    assert_eq!(logged_in(), [true, false]);
    let listed = env.stdout_of(&["dashboard", "--list"]);
    assert_eq!(env.exit_code_of(&["dashboard", "--revoke", listed.split(' ').next().unwrap()]), 0);
    assert_eq!(logged_in(), [false, false]);
}
