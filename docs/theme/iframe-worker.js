// Let the search work in a site that is opened from disk. The search runs in a web worker, which browsers do not start
// from a file. So there its script runs in a hidden frame. Zensical would load such a stand-in from another host, unless
// mkdocs.yml names a script with "iframe-worker" in its name.
if (location.protocol === "file:") {
  window.Worker = class {
    constructor(address) {
      const script = document.createElement("script");
      script.src = new URL(address, location.href);
      this.frame = document.createElement("iframe");
      this.frame.style.display = "none";
      this.frame.srcdoc = script.outerHTML;
      this.loaded = new Promise((resolve) => this.frame.addEventListener("load", resolve));
      document.body.append(this.frame);
    }

    async postMessage(message) {
      const data = structuredClone(message);
      await this.loaded;
      const scope = this.frame.contentWindow;
      scope.postMessage = (answer) => this.onmessage?.({ data: structuredClone(answer) });
      scope.onmessage({ data });
    }

    terminate() {
      this.frame.remove();
    }
  };
}
