// Keeps an open page true: puts the sections that the daemon sends in the place of the old ones, counts times on, and says
// "stale" on the page and on its tab as soon as the daemon's beats stay away. It draws nothing: the server's pages are whole
// without it. It also makes the buttons work that copy a command or the address.
"use strict";
(() => {
  const SAID_FOR_MS = 2000;
  let saying = 0;

  // Browsers offer their clipboard only on the loopback and over HTTPS. Elsewhere the older way still works.
  async function copy(text) {
    try {
      await navigator.clipboard.writeText(text);
      return true;
    } catch {
      const take = (event) => {
        event.clipboardData.setData("text/plain", text);
        event.preventDefault();
      };
      document.addEventListener("copy", take);
      const done = document.execCommand("copy");
      document.removeEventListener("copy", take);
      return done;
    }
  }

  document.addEventListener("click", async (event) => {
    const button = event.target.closest(".copy, [data-copy-address]");
    if (!button) return;
    const done = await copy(button.matches(".copy") ? button.previousElementSibling.textContent : location.href);
    const said = document.getElementById("copied");
    said.textContent = done ? "Copied" : "Copy failed. Select the text and copy it manually.";
    clearTimeout(saying);
    saying = setTimeout(() => (said.textContent = ""), SAID_FOR_MS);
  });
  document.documentElement.classList.add("js");
})();

(() => {
  const STALE_AFTER_MS = 3000;
  const LOOK_EVERY_MS = 1000;
  // A tab that nobody looks at gives its connection to others, and looks now and then; browsers let its timers run once a
  // minute.
  const HIDDEN_LOOK_EVERY_MS = 30000;
  const HIDDEN_STALE_AFTER_MS = 150000;
  const own = document.currentScript.getAttribute("src");
  const main = document.getElementById("main");
  const stale = document.getElementById("stale");
  const live = document.getElementById("live");
  const icon = document.querySelector("link[rel=icon]");
  if (!main || !stale || !live || main.dataset.cluster === undefined) return;

  let asOf = Number(document.getElementById("age").dataset.asOf);
  let offset = asOf - Date.now(); // the daemon's clock less ours
  let beatAt = Date.now();
  let late = 0;
  let source = null;
  let taken = false; // what this source sent first
  // How the tab looks while the page is live.
  let title = document.title;
  let sign = icon.getAttribute("href");

  const utc = (ms) => new Date(ms).toISOString().slice(11, 19) + "Z";
  const local = (ms) => new Date(ms).toTimeString().slice(0, 5) + " local";

  function human(ms) {
    const s = Math.max(0, Math.floor(ms / 1000));
    const two = (n) => String(n).padStart(2, "0");
    if (s < 60) return s + "s";
    if (s < 3600) return Math.floor(s / 60) + "m" + (s % 60 ? two(s % 60) + "s" : "");
    const [hours, minutes] = [Math.floor(s / 3600), Math.floor((s % 3600) / 60)];
    if (hours < 48) return hours + "h" + (minutes ? two(minutes) + "m" : "");
    return Math.floor(hours / 24) + "d" + (hours % 24 ? two(hours % 24) + "h" : "");
  }

  function setText(element, text) {
    if (element && element.textContent !== text) element.textContent = text;
  }

  function take(parts) {
    const page = new DOMParser().parseFromString(parts, "text/html");
    const face = page.querySelector("main");
    // Another program answers now: its page and its script belong together.
    if (face.dataset.script !== own) return location.reload();
    for (const next of page.querySelectorAll("[data-live]")) {
      const known = document.getElementById(next.id);
      if (known) swap(known, next);
    }
    const box = document.querySelector("[data-said-of]");
    if (box && box.dataset.saidOf !== document.getElementById("now").dataset.run) box.remove();
    title = face.dataset.title;
    sign = face.dataset.icon;
    document.body.className = face.className;
    tick();
  }

  // What a person has opened, focused or scrolled stays so; what a screen reader was told is not told again.
  function swap(known, next) {
    fold(next);
    for (const details of known.querySelectorAll("details[id]")) {
      const same = next.querySelector("#" + CSS.escape(details.id));
      if (same) same.open = details.open;
    }
    const verdict = known.querySelector("[aria-live]");
    const said = next.querySelector("[aria-live]");
    if (verdict && said) {
      if (verdict.innerHTML !== said.innerHTML) verdict.innerHTML = said.innerHTML;
      said.replaceWith(verdict);
    }
    const active = document.activeElement;
    const path = known.contains(active) && active !== known ? where(known, active) : null;
    const adopted = document.adoptNode(next);
    const scrolled = [...known.querySelectorAll("[tabindex]")].map((one) => one.scrollLeft);
    const sideways = known.scrollLeft;
    known.replaceWith(adopted);
    adopted.scrollLeft = sideways;
    adopted.querySelectorAll("[tabindex]").forEach((one, at) => (one.scrollLeft = scrolled[at] || 0));
    if (path) {
      const again = path.reduce((at, index) => at && at.children[index], adopted);
      if (again && again.focus) again.focus({ preventScroll: true });
    }
  }

  // The tree of causes fills several screens of a phone.
  function fold(root) {
    const tree = root.querySelector("#why-fold");
    if (tree && matchMedia("(max-width: 40rem)").matches) tree.open = false;
  }

  function where(root, element) {
    const path = [];
    for (let at = element; at !== root; at = at.parentElement) {
      path.unshift([...at.parentElement.children].indexOf(at));
    }
    return path;
  }

  function rest() {
    if (source) source.close();
    source = null;
  }

  function listen() {
    rest();
    taken = false;
    const { cluster, window } = main.dataset;
    source = new EventSource("/events?" + new URLSearchParams({ cluster, window }));
    source.addEventListener("parts", (event) => {
      take(event.data);
      taken = true;
    });
    source.addEventListener("beat", (event) => {
      const beat = JSON.parse(event.data);
      beatAt = Date.now();
      asOf = beat.as_of_ms;
      late = beat.late_ms;
      offset = asOf + late - beatAt;
      tick();
      if (document.hidden && taken) rest();
    });
  }

  function tick() {
    const now = Date.now();
    const age = now - beatAt + late;
    const old = age > (document.hidden ? HIDDEN_STALE_AFTER_MS : STALE_AFTER_MS);
    document.body.classList.toggle("is-stale", old);
    stale.className = old ? "stale" : "stale off";
    // The text changes once, so that a screen reader says it once; the age stands beside it.
    setText(stale, old ? "✗ Stale data. The daemon has not responded since " + utc(asOf) + "." : "");
    setText(live, old ? "✗ stale for " + human(age) + ", as of" : "● live");
    const shown = old ? "stale: " + title.replace(/^\S+ [^·]*· (?=.* · )/, "") : title;
    if (document.title !== shown) document.title = shown;
    const signed = old ? document.body.dataset.stale : sign;
    if (icon.getAttribute("href") !== signed) icon.setAttribute("href", signed);
    setText(document.querySelector("#age time"), utc(asOf));
    setText(document.getElementById("local"), " / " + local(asOf));
    // On a stale page the times stand still.
    for (const counted of document.querySelectorAll("[data-since]")) {
      setText(counted, human((old ? asOf : now + offset) - Number(counted.dataset.since)));
    }
  }

  document.addEventListener("visibilitychange", () => {
    if (document.hidden) rest();
    else if (!source) listen();
  });

  setInterval(() => {
    tick();
    const listens = source && source.readyState !== EventSource.CLOSED;
    if (!listens && (!document.hidden || Date.now() - beatAt > HIDDEN_LOOK_EVERY_MS)) listen();
  }, LOOK_EVERY_MS);
  fold(main);
  listen();
  tick();
})();
