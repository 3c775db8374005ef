package templates

import (
	"context"
	"errors"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/wire/size"
)

// Brand is what templates read as .Brand, and what the preference and unsubscribe pages show. It comes from Config.Brand, or from
// the file notifyq-brand.json. Every field is optional, and an invalid one becomes empty, with a warning.
type Brand struct {
	// Name is one line of at most 200 bytes.
	Name string

	// URL is the address of the brand's site. It has at most 2,000 bytes and no credentials, and uses HTTPS, or HTTP on loopback.
	URL string

	// LogoURL is the address of a PNG or JPEG image, with the same rules. notifyq never fetches it.
	LogoURL string

	// Color has six hexadecimal digits, as in "#1a56db". Three, as in "#f60", are expanded to six.
	Color string

	// Footer is plain text of at most 1,000 bytes. It may have line breaks.
	Footer string
}

// TextColor returns "#000000" or "#ffffff", whichever contrasts more with Color. Without a valid color, it is white.
func (b Brand) TextColor() string { return brand.Brand(b).TextColor() }

// brands keeps the embedded field unexported.
type brands = brand.Source

// newBrandCache returns nil if the application has no function.
func newBrandCache(cfg Config) *brand.Cache {
	if cfg.Brand == nil {
		return nil
	}

	find := func(ctx context.Context, tenant string) (brand.Brand, error) {
		b, err := cfg.Brand(ctx, tenant)
		return brand.Brand(b), err
	}
	return brand.NewCache(find, cfg.Logger)
}

// pageBrand implements brand.Of.
func (s *Set) pageBrand(ctx context.Context, tenant string) brand.Brand {
	l, _ := s.current()                                // the previous version will do
	b, _ := s.brandCache.Get(ctx, tenant, l.brandFile) // the cache has logged the warning
	return b
}

// A brandFinder returns a job's brand, and any warning for the job.
type brandFinder func() (b brand.Brand, warning string)

func fixedBrand(b brand.Brand) brandFinder {
	return func() (brand.Brand, string) { return b, "" }
}

// Brand returns the brand of the job's tenant. It is not in Data, because jobs share that and the output of loops over it.
func (v *view) Brand() Brand {
	j := v.job
	if j.findBrand == nil {
		return Brand{}
	}

	b, warning := j.findBrand()
	if warning != "" {
		j.addNote(note{text: warning})
	}
	if b != (brand.Brand{}) {
		j.usedBrand = true
	}
	return Brand(b)
}

// renderToFit is fit, but uses an empty brand if only that lets a single message fit. A sensitive message is never cut, and
// neither is a brand's URL.
func (j *job) renderToFit(f *file, v *view, kept members, steps []step) (members, *size.Excess, error) {
	notes := slices.Clip(j.notes)
	cutSubject := j.cutSubject

	rendered, excess, err := j.fit(f, v, kept, steps)
	if err != nil {
		return nil, nil, err
	}

	fits := excess == nil && j.cutSubject == cutSubject
	if fits || !j.usedBrand || j.probing || len(steps) != len(allSteps) {
		return rendered, excess, nil
	}

	branded := *j
	j.findBrand = nil
	j.notes = notes
	j.cutSubject = cutSubject

	unbranded, stillExcess, err := j.fit(f, v, kept, steps)
	helps := err == nil && stillExcess == nil && j.cutSubject == cutSubject
	if !helps {
		*j = branded
		return rendered, excess, nil
	}

	j.findBrand = branded.findBrand
	j.addNote(note{text: "an empty brand was used, because the message would be too long with the tenant's"})
	return unbranded, nil, nil
}

// prepareWithAnyBrand falls back to the two brands that scheduling has tried, so that one of them works: an empty one, and the
// file's. It leaves j unchanged.
func (j *job) prepareWithAnyBrand(d *notifyq.Delivery, m *parsedPayload) (prepareResult, error) {
	result, err := j.prepareInAnyLanguage(d, m)
	if err == nil || errors.Is(err, errNotJoined) {
		return result, err
	}

	var others []brand.Brand
	if result.usedBrand {
		others = append(others, brand.Brand{})
	}
	if inFile := j.brandFile.For(d.Tenant); j.hasBrandFunc && inFile != (brand.Brand{}) {
		others = append(others, inFile)
	}

	for _, other := range others {
		retry := *j
		retry.findBrand = fixedBrand(other)
		fallback, fallbackErr := retry.prepareInAnyLanguage(d, m)
		if fallbackErr != nil {
			continue
		}

		used := "the brand in " + brand.FileName
		if other == (brand.Brand{}) {
			used = "an empty brand"
		}

		reason := note{text: used + " was used, because of " + err.Error()}
		fallback.notes = append([]note{reason}, fallback.notes...)
		return fallback, nil
	}
	return result, err
}
