// Shows the value of a plot under the pointer.

import { create, timeOf } from "./dom.js";

const cursor = document.body.appendChild(create("div", "cursor"));
let [x, y] = [-1, -1];

/** @returns {void} */
export function showValue() {
  cursor.replaceChildren();
  const plot = document.elementFromPoint(x, y)?.closest(".plot");
  if (!(plot instanceof SVGElement)) return;
  const [box, values] = [plot.getBoundingClientRect(), (plot.dataset.values ?? "").split("|")];
  const width = box.width / (values.length - 1);
  const index = Math.round((x - box.left) / width);
  if (!values[index]) return;
  const at = Math.min(Number(plot.dataset.start) + index * Number(plot.dataset.step), Date.now());
  cursor.append(create("span", x > innerWidth / 2 ? "left" : "", create("strong", "", values[index]), ` ${timeOf(at)}`));
  Object.assign(cursor.style, { left: `${box.left + index * width}px`, top: `${box.top}px`, height: `${box.height}px` });
}

document.onpointermove = document.onpointerdown = (event) => {
  [x, y] = [event.clientX, event.clientY];
  showValue();
};
document.onscroll = showValue;
