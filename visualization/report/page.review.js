"use strict";
// The review of labels: a choice for each sample, and a button that saves the choices as a file for --corrections.
// Users' texts are only ever set as text, never as markup.
for (const review of document.querySelectorAll("form.review")) {
  const { kind, names, samples, earlier } = JSON.parse(review.querySelector("script").textContent);
  const columns = ["part", "sample", "source", "label", "suggested", "leave_out"];
  const cards = [...review.querySelectorAll("fieldset")];
  let isSaved = true;

  // Each editor fills its box with controls for the new label, and returns a function that reads them.
  const editClass = (box, suggested) => {
    const select = document.createElement("select");
    select.setAttribute("aria-label", "New label");
    const first = names.includes(suggested) ? suggested : names[0];
    select.add(new Option(first, first));
    const addAllClasses = () => { // when needed: there may be a thousand classes for each of hundreds of samples
      if (select.length === names.length) return;
      select.replaceChildren(...names.map((name) => new Option(name, name, false, name === first)));
    };
    if (names.length <= 100) addAllClasses();
    select.addEventListener("focus", addAllClasses);
    select.addEventListener("pointerdown", addAllClasses);
    box.append(select);
    return () => select.value;
  };
  const addInput = (box, name, properties) => {
    const input = Object.assign(document.createElement("input"), properties);
    const label = document.createElement("label");
    label.append(...(input.type === "checkbox" ? [input, " ", name] : [name, input]));
    box.append(label);
    return input;
  };
  const editLabels = (box, suggested) => {
    const isPresent = (name) => `; ${suggested}; `.includes(`; ${name}; `);
    const inputs = names.map((name) => addInput(box, name, { type: "checkbox", checked: isPresent(name) }));
    return () => names.filter((_, c) => inputs[c].checked).join("; ");
  };
  const editValues = (box, suggested) => {
    const values = suggested.split(";").map((value) => value.trim());
    const inputs = names.map((name, c) => addInput(box, name, { type: "number", step: "any", value: values[c] ?? "" }));
    return () => inputs.map((input) => input.value).join("; ");
  };
  const edit = { classification: editClass, multilabel: editLabels, regression: editValues }[kind];

  const readChoice = (card) => card.querySelector("input[type=radio]:checked").value;
  const readNewLabels = cards.map((card, k) => {
    const box = card.querySelector(".new-label");
    box.addEventListener("input", () => (card.querySelector("input[value=change]").checked = true));
    return edit(box, samples[k].suggested);
  });

  // The file has the corrections of this run too, so "label" is always the label in the user's data.
  const listRows = () => {
    const rows = cards.map((card, k) => {
      const choice = readChoice(card);
      const suggested = choice === "change" ? readNewLabels[k]() : samples[k].label;
      return { ...samples[k], label: samples[k].original, suggested, leave_out: choice === "leave out" ? "yes" : "" };
    });
    return [...rows.filter((row) => row.leave_out || row.suggested !== row.label), ...earlier];
  };
  const showCounts = () => {
    const rows = listRows();
    const leftOut = rows.filter((row) => row.leave_out).length;
    for (const output of review.querySelectorAll("output")) {
      output.textContent = `${rows.length - leftOut} relabelled, ${leftOut} left out`;
    }
    for (const card of cards) {
      card.dataset.choice = readChoice(card);
      for (const input of card.querySelectorAll("input[type=number]")) {
        input.required = names.length === 1 && card.dataset.choice === "change";
      }
    }
  };
  const writeCell = (text) => {
    const plain = text.normalize("NFKC").trim();
    const isFormula = /^[=+@-]/.test(plain) && Number.isNaN(Number(plain));
    return `"${isFormula ? "'" : ""}${text.replaceAll('"', '""')}"`;
  };
  const save = () => {
    if (!review.reportValidity()) return;
    const lines = listRows().map((row) => columns.map((column) => writeCell(row[column] ?? "")).join(","));
    const text = ["\ufeff" + columns.join(","), ...lines, ""].join("\r\n"); // the mark tells Excel that this is UTF-8
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([text], { type: "text/csv" }));
    link.download = "corrections.csv";
    link.click();
    isSaved = true;
  };

  review.addEventListener("input", () => {
    isSaved = false;
    showCounts();
  });
  review.addEventListener("submit", (event) => event.preventDefault());
  for (const button of review.querySelectorAll("button")) button.addEventListener("click", save);
  window.addEventListener("beforeunload", (event) => {
    if (!isSaved) event.preventDefault(); // the browser asks before the choices are lost
  });
  showCounts();
}
