// The site shows the Markdown files of the repository, which are written for GitHub. Its pages are
// the README, the index, and the files that the index lists. "make site" builds it.
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitepress'

const repository = 'https://github.com/treequorum/dmutex'
const root = fileURLToPath(new URL('../../', import.meta.url))
const index = 'docs/README.md'

// The paths of all pages, from the root. readSidebar adds to them.
const pages = new Set(['README.md', index])
const sidebar = readSidebar()

// readSidebar makes a group of each heading of the index, and an entry of each item's first link.
function readSidebar() {
  const groups = []
  for (const line of readFileSync(root + index, 'utf8').split('\n')) {
    if (line.startsWith('## ')) groups.push({ text: line.slice(3), collapsed: groups.length > 1, items: [] })
    const [item, indent, title, href] = line.match(/^( *)- \[(.+?)\]\((.+?)\)/) ?? []
    if (!item) continue
    const file = posix.join('docs', href)
    if (file.endsWith('.md')) pages.add(file)
    const parent = indent ? groups.at(-1).items.at(-1) : groups.at(-1)
    if (indent) parent.collapsed = true
    parent.items ??= []
    parent.items.push({ text: title.replaceAll('`', ''), link: resolve(index, href) })
  }
  return groups
}

// otherMarkdown returns the Markdown files of the repository that are not pages.
function otherMarkdown() {
  const files = readdirSync(root, { recursive: true })
  return files.filter((file) => file.endsWith('.md') && !file.includes('node_modules') && !pages.has(file))
}

// rewrite makes a README the default page of its directory.
function rewrite(file) {
  return file.replace(/(^|\/)README\.md$/, '$1index.md')
}

// resolve returns the address for a link in a page. Files that are not pages are on GitHub.
function resolve(page, href) {
  if (href.startsWith(`${repository}/blob/main/`)) return resolve('README.md', href.split('/blob/main/')[1])
  if (/^(\w+:|#)/.test(href)) return href
  const [path, fragment = ''] = href.split(/(?=#)/)
  const file = posix.join(posix.dirname(page), path)
  if (!existsSync(root + file)) throw new Error(`${page} links to ${href}, which does not exist`)
  if (!pages.has(file)) return `${repository}/blob/main/${file}${fragment}`
  return '/' + rewrite(file).replace(/(index)?\.md$/, '') + fragment
}

// slugify returns the anchor that GitHub generates for a heading.
function slugify(title) {
  return title.trim().toLowerCase().replaceAll(' ', '-').replace(/[^\p{L}\p{N}_-]/gu, '')
}

// likeGitHub is a plugin that renders a page as GitHub does, and not as a template of Vue.
function likeGitHub(md) {
  const rules = md.renderer.rules
  const wrap = (name, f) => {
    const render = rules[name]
    rules[name] = (tokens, i, options, env, self) => f(tokens[i], () => render(tokens, i, options, env, self), env)
  }
  rules.softbreak = () => ' ' // Vue would drop a line break between two elements.
  wrap('link_open', (token, render, env) => {
    token.attrSet('href', resolve(env.relativePath, token.attrGet('href')))
    return render()
  })
  for (const name of ['text', 'code_inline', 'html_inline', 'html_block']) {
    wrap(name, (_, render) => render().replaceAll('{{', '&#123;&#123;'))
  }
  for (const name of ['html_inline', 'html_block']) {
    const unknownTag = /<(?!\/?(?:a|br|details|kbd|sub|summary|sup)[ />])/g // Such as <NAME>.
    wrap(name, (_, render) => render().replace(/<!--.*?-->/gs, '').replace(unknownTag, '&lt;'))
  }
  // The words after the language are for the tests (cmd/tests/docs/doc.go). Some also help readers.
  wrap('fence', (token, render) => {
    const [language] = token.info.split(' ')
    if (language === 'mermaid') return `<Diagram source="${encodeURIComponent(token.content)}" />`
    const label = token.info.match(/^(?:sh run (on \w+)|text (output))$/)?.slice(1).join('') ?? ''
    token.info = language === 'haproxy' ? 'text' : language // The highlighter does not know HAProxy.
    return render().replace('<div ', `<div data-label="${label.replace('on all', 'on each host')}" `)
  })
  // An indented block gets the same box as a fenced one.
  rules.code_block = (tokens, i, ...rest) => {
    tokens[i].info = 'text'
    return rules.fence(tokens, i, ...rest)
  }
}

// findVue resolves the imports of the compiled pages, which are not below this node_modules.
const findVue = {
  name: 'find-vue',
  resolveId(id, importer) {
    if (/^vue($|\/)/.test(id) && importer?.includes('.md')) return this.resolve(id, root + 'docs/.vitepress/config.js')
  },
}

// searchOptions lets a question find its answer in a guide, a number its exit status, and a nickname its
// subject. The browser receives the source of each function, so none may use a variable of this file.
const searchOptions = {
  processTerm: (term) => {
    const word = term.toLowerCase()
    const nicknames = new Map([['nodejs', 'javascript'], ['js', 'javascript'], ['ts', 'typescript'], ['golang', 'go'], ['k8s', 'kubernetes']])
    return /^(a|an|are|can|do|does|how|i|is|my|of|the|to|what|why)$/.test(word) ? null : (nicknames.get(word) ?? word)
  },
  prefix: (term) => !/^\d+$/.test(term),
  fuzzy: (term) => !/^\d+$/.test(term) && 0.2,
  boostDocument: (id, term) => (/^\d+$/.test(term) && id.includes('EXIT-STATUS') ? 4 : id.includes('/internals/') ? 0.5 : 1),
}

export default defineConfig({
  title: 'dmutex',
  description: 'A distributed lock for cron jobs, leader election and failover',
  base: '/dmutex/',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  srcDir: '..',
  srcExclude: otherMarkdown(),
  rewrites: rewrite,
  markdown: { anchor: { slugify }, attrs: { disable: true }, config: likeGitHub },
  themeConfig: {
    nav: [{ text: 'All pages', link: resolve('README.md', index), activeMatch: '^/docs/$' }],
    sidebar,
    outline: [2, 3],
    search: { provider: 'local', options: { miniSearch: { searchOptions } } },
    socialLinks: [{ icon: 'github', link: repository }],
  },
  vite: {
    plugins: [findVue],
    build: { chunkSizeWarningLimit: 2000 }, // Mermaid and the search index load only on demand.
  },
})
