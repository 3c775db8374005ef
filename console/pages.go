package console

import (
	"embed"
	"hash/fnv"
	"html/template"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
)

//go:embed pages assets
var files embed.FS

// pages are the templates by name. Each holds a copy of the layout, so it is parsed on first use.
type pages map[string]func() *template.Template

// parsePages parses each page with the shared layout. The templates are embedded, so an error is a bug and panics.
func parsePages() pages {
	frame := template.New("frame.html").Funcs(templateFuncs)
	template.Must(frame.ParseFS(files, "pages/frame.html", "pages/parts.html", "pages/userlist.html", "pages/webhookparts.html"))

	entries, err := files.ReadDir("pages")
	if err != nil {
		panic(err)
	}

	all := pages{}
	for _, entry := range entries {
		name, _ := strings.CutSuffix(entry.Name(), ".html")
		if name != "frame" && name != "parts" {
			all[name] = sync.OnceValue(func() *template.Template {
				page := template.Must(frame.Clone())
				return template.Must(page.ParseFS(files, "pages/"+entry.Name()))
			})
		}
	}
	return all
}

// serveAsset serves static files. They contain no private data and need no authentication.
func (s *site) serveAsset(w http.ResponseWriter, r *http.Request) {
	name := "assets/" + path.Base(r.PathValue("file"))
	if _, err := files.ReadFile(name); err != nil {
		http.NotFound(w, r)
		return
	}

	if r.URL.RawQuery == assetVersion {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.ServeFileFS(w, r, files, name)
}

// assetVersion is a hash of the assets, used for cache busting.
var assetVersion = func() string {
	sum := fnv.New64a()
	for _, name := range []string{"style.css", "script.js", "icon.svg"} {
		text, err := files.ReadFile("assets/" + name)
		if err != nil {
			panic(err)
		}
		_, _ = sum.Write(text)
	}
	return strconv.FormatUint(sum.Sum64(), 36)
}()
