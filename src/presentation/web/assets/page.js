// Adds copy buttons and live updates to the dashboard. The daemon renders all markup, so pages work without JavaScript.
"use strict";

// The buttons that copy a command or the page's URL.
(() => {
  const TOAST_DURATION_MS = 2000;
  let toastTimer = 0;

  // The Clipboard API is available only on localhost and over HTTPS. Elsewhere, fall back to `execCommand`.
  async function copy(text) {
    try {
      await navigator.clipboard.writeText(text);
      return true;
    } catch {
      const onCopy = (event) => {
        event.clipboardData.setData("text/plain", text);
        event.preventDefault();
      };
      document.addEventListener("copy", onCopy);
      const copied = document.execCommand("copy");
      document.removeEventListener("copy", onCopy);
      return copied;
    }
  }

  document.addEventListener("click", async (event) => {
    const button = event.target.closest(".copy, [data-copy-address]");
    if (!button) return;
    const copied = await copy(button.matches(".copy") ? button.previousElementSibling.textContent : location.href);
    const toast = document.getElementById("copied");
    toast.textContent = copied ? "Copied" : "Copy failed. Select the text and copy it manually.";
    clearTimeout(toastTimer);
    toastTimer = setTimeout(() => (toast.textContent = ""), TOAST_DURATION_MS);
  });
  document.documentElement.classList.add("js");
})();

// Live updates: replaces the sections that the daemon sends, advances durations, and marks the page and its browser tab
// as stale when the daemon's heartbeats stop.
(() => {
  const STALE_AFTER_MS = 3000;
  const TICK_INTERVAL_MS = 1000;
  // A hidden tab frees its connection for other tabs and polls instead. It takes longer to become stale, because
  // browsers may run its timers only once a minute.
  const HIDDEN_POLL_INTERVAL_MS = 30000;
  const HIDDEN_STALE_AFTER_MS = 150000;
  const scriptUrl = document.currentScript.getAttribute("src");
  const main = document.getElementById("main");
  const staleBanner = document.getElementById("stale");
  const liveLabel = document.getElementById("live");
  const favicon = document.querySelector("link[rel=icon]");
  if (!main || !staleBanner || !liveLabel || main.dataset.cluster === undefined) return;

  let asOf = Number(document.getElementById("age").dataset.asOf); // when the daemon's main loop last ran
  let clockOffset = asOf - Date.now(); // the daemon's clock minus the browser's
  let heartbeatAt = Date.now();
  let loopLag = 0; // how old `asOf` already was at the last heartbeat
  let source = null;
  let receivedUpdate = false; // since `source` was opened
  // The browser tab's title and icon while the page is not stale.
  let liveTitle = document.title;
  let liveIcon = favicon.getAttribute("href");

  const formatUtc = (ms) => new Date(ms).toISOString().slice(11, 19) + "Z";
  const formatLocal = (ms) => new Date(ms).toTimeString().slice(0, 5) + " local";

  function formatDuration(ms) {
    const s = Math.max(0, Math.floor(ms / 1000));
    const pad = (n) => String(n).padStart(2, "0");
    if (s < 60) return s + "s";
    if (s < 3600) return Math.floor(s / 60) + "m" + (s % 60 ? pad(s % 60) + "s" : "");
    const [hours, minutes] = [Math.floor(s / 3600), Math.floor((s % 3600) / 60)];
    if (hours < 48) return hours + "h" + (minutes ? pad(minutes) + "m" : "");
    return Math.floor(hours / 24) + "d" + (hours % 24 ? pad(hours % 24) + "h" : "");
  }

  function setText(element, text) {
    if (element && element.textContent !== text) element.textContent = text;
  }

  function applyUpdate(html) {
    const update = new DOMParser().parseFromString(html, "text/html");
    // An update's <main> is empty. Its attributes hold the tab's title and icon, the health level and the script URL.
    const metadata = update.querySelector("main");
    // The URL contains a content hash. If it differs, another defib version is running and needs its own script.
    if (metadata.dataset.script !== scriptUrl) return location.reload();
    for (const next of update.querySelectorAll("[data-live]")) {
      const current = document.getElementById(next.id);
      if (current) replaceSection(current, next);
    }
    liveTitle = metadata.dataset.title;
    liveIcon = metadata.dataset.icon;
    document.body.className = metadata.className;
    tick();
  }

  // Replaces a section, preserving its open <details> elements, focus and scroll positions.
  function replaceSection(current, next) {
    for (const details of current.querySelectorAll("details[id]")) {
      const counterpart = next.querySelector("#" + CSS.escape(details.id));
      if (counterpart) counterpart.open = details.open;
    }
    // Reuse the live region, so that a screen reader announces it only when its content changes.
    const liveRegion = current.querySelector("[aria-live]");
    const nextLiveRegion = next.querySelector("[aria-live]");
    if (liveRegion && nextLiveRegion) {
      if (liveRegion.innerHTML !== nextLiveRegion.innerHTML) liveRegion.innerHTML = nextLiveRegion.innerHTML;
      nextLiveRegion.replaceWith(liveRegion);
    }
    const active = document.activeElement;
    const focusPath = current.contains(active) && active !== current ? indexPath(current, active) : null;
    const adopted = document.adoptNode(next);
    const childScrolls = [...current.querySelectorAll("[tabindex]")].map((child) => child.scrollLeft);
    const sectionScroll = current.scrollLeft;
    current.replaceWith(adopted);
    adopted.scrollLeft = sectionScroll;
    adopted.querySelectorAll("[tabindex]").forEach((child, index) => (child.scrollLeft = childScrolls[index] || 0));
    if (focusPath) {
      const focusTarget = focusPath.reduce((parent, index) => parent && parent.children[index], adopted);
      if (focusTarget && focusTarget.focus) focusTarget.focus({ preventScroll: true });
    }
  }

  // Returns the child indexes that lead from `root` to `element`.
  function indexPath(root, element) {
    const path = [];
    for (let node = element; node !== root; node = node.parentElement) {
      path.unshift([...node.parentElement.children].indexOf(node));
    }
    return path;
  }

  function disconnect() {
    if (source) source.close();
    source = null;
  }

  function connect() {
    disconnect();
    receivedUpdate = false;
    const { cluster, window } = main.dataset;
    source = new EventSource("/events?" + new URLSearchParams({ cluster, window }));
    // A `parts` event holds the HTML of the changed sections. A `beat` event is the heartbeat, sent every second.
    source.addEventListener("parts", (event) => {
      applyUpdate(event.data);
      receivedUpdate = true;
    });
    source.addEventListener("beat", (event) => {
      const beat = JSON.parse(event.data);
      heartbeatAt = Date.now();
      asOf = beat.as_of_ms;
      loopLag = beat.late_ms;
      clockOffset = asOf + loopLag - heartbeatAt;
      tick();
      if (document.hidden && receivedUpdate) disconnect();
    });
  }

  function tick() {
    const now = Date.now();
    const age = now - heartbeatAt + loopLag;
    const isStale = age > (document.hidden ? HIDDEN_STALE_AFTER_MS : STALE_AFTER_MS);
    document.body.classList.toggle("is-stale", isStale);
    staleBanner.className = isStale ? "stale" : "stale off";
    // The banner omits the age, so that a screen reader announces it only once.
    setText(staleBanner, isStale ? "✗ Stale data. The daemon has not responded since " + formatUtc(asOf) + "." : "");
    setText(liveLabel, isStale ? "✗ stale for " + formatDuration(age) + ", as of" : "● live");
    // A stale title drops the leading health status, which may be outdated.
    const title = isStale ? "stale: " + liveTitle.replace(/^\S+ [^·]*· (?=.* · )/, "") : liveTitle;
    if (document.title !== title) document.title = title;
    const icon = isStale ? document.body.dataset.stale : liveIcon;
    if (favicon.getAttribute("href") !== icon) favicon.setAttribute("href", icon);
    setText(document.querySelector("#age time"), formatUtc(asOf));
    setText(document.getElementById("local"), " / " + formatLocal(asOf));
    // Durations stop advancing while the page is stale.
    for (const duration of document.querySelectorAll("[data-since]")) {
      setText(duration, formatDuration((isStale ? asOf : now + clockOffset) - Number(duration.dataset.since)));
    }
  }

  document.addEventListener("visibilitychange", () => {
    if (document.hidden) disconnect();
    else if (!source) connect();
  });

  setInterval(() => {
    tick();
    const connected = source && source.readyState !== EventSource.CLOSED;
    if (!connected && (!document.hidden || Date.now() - heartbeatAt > HIDDEN_POLL_INTERVAL_MS)) connect();
  }, TICK_INTERVAL_MS);
  connect();
  tick();
})();
