import { useData } from 'vitepress'
import DefaultTheme from 'vitepress/theme-without-fonts'
import { h, onMounted, ref, useId, watch } from 'vue'
import './style.css'

// These sizes keep a diagram narrow and its text large, for a phone.
const layout = {
  flowchart: { minNodeWidth: 40, wrappingWidth: 240 },
  gantt: { useWidth: 620, fontSize: 14, sectionFontSize: 14, barHeight: 26, rightPadding: 30 },
  sequence: { width: 100, actorMargin: 20, diagramMarginX: 8, mirrorActors: false },
}

// colors makes the tasks of a time line green if they are active, and a soft red if they are critical.
const colors = (dark) => ({
  activeTaskBkgColor: dark ? '#23683a' : '#bfeccb',
  critBkgColor: dark ? '#8e2c2c' : '#ffc9c9',
})

// keepingTargetInPlace changes the page, but does not push the heading that a link has led to off the screen.
function keepingTargetInPlace(change) {
  const top = () => document.getElementById(decodeURIComponent(location.hash.slice(1)))?.getBoundingClientRect().top
  const before = top()
  change()
  if (before >= 0 && before < innerHeight) scrollBy(0, top() - before)
}

// Diagram draws a block of Mermaid. A wide diagram shrinks a little, and then scrolls in its box.
const Diagram = {
  props: ['source'],
  setup(props) {
    const { isDark } = useData()
    const box = ref()
    const id = useId()
    async function draw(dark) {
      const { default: mermaid } = await import('mermaid')
      mermaid.initialize({ ...layout, startOnLoad: false, theme: dark ? 'dark' : 'default', themeVariables: colors(dark) })
      const { svg } = await mermaid.render(`diagram-${id}-${dark}`, decodeURIComponent(props.source))
      if (!box.value) return // The reader has left the page.
      keepingTargetInPlace(() => {
        box.value.innerHTML = svg
        const picture = box.value.firstElementChild
        picture.style.minWidth = `${0.7 * picture.viewBox.baseVal.width}px`
      })
    }
    onMounted(() => watch(isDark, draw, { immediate: true }))
    return () => h('div', { class: 'diagram', ref: box, tabindex: 0 })
  },
}

export default {
  extends: DefaultTheme,
  enhanceApp: ({ app }) => app.component('Diagram', Diagram),
}
